"""Writes one CSV file for each of the forum's tables. The same options give the same files."""

import argparse
import csv
import json
import random
from datetime import UTC, date, datetime, timedelta
from pathlib import Path

BOARDS = 20
LABELS = 50
POSTS_PER_THREAD = 20
BODY_BYTES = 1000
VOTES_PER_THREAD_MAX = 20
SUBSCRIPTIONS_PER_READER = 200
# Only the first members subscribe, which keeps the files small.
READERS = 100
START = datetime(2026, 1, 1, tzinfo=UTC)
THREAD_INTERVAL = timedelta(hours=1)
THREAD_LIFETIME = timedelta(days=7)


def generate(thread_count, member_count):
    """Returns the rows of each table, after a row with the names of its fields."""
    draw = random.Random(1)
    words = ["".join(draw.choices("abcdefghijklmnopqrstuvwxyz", k=6)) for _ in range(5000)]
    members = range(1, member_count + 1)
    tables = {
        "member": [("id", "name", "joined")],
        "board": [("id", "title")],
        "thread": [("board", "id", "author", "title", "labels", "created")],
        "post": [("board", "thread", "id", "author", "body", "created")],
        "vote": [("board", "thread", "member")],
        "subscription": [("reader", "author")],
    }
    for member in members:
        joined = date(2025, 1, 1) + timedelta(days=draw.randrange(365))
        tables["member"].append((member, f"member{member}", joined))
    for board in range(BOARDS):
        tables["board"].append((f"board{board}", f"Board {board}"))

    thread_ids = [0] * BOARDS
    for number in range(thread_count):
        at = draw.randrange(BOARDS)
        thread_ids[at] += 1
        thread = (f"board{at}", thread_ids[at])
        created = START + number * THREAD_INTERVAL
        labels = [f"label{label}" for label in draw.sample(range(LABELS), draw.randint(0, 3))]
        title = " ".join(draw.choices(words, k=6))
        tables["thread"].append(
            (*thread, draw.choice(members), title, json.dumps(labels), created.isoformat()))
        delays = sorted(draw.random() * THREAD_LIFETIME for _ in range(POSTS_PER_THREAD))
        for post, delay in enumerate(delays, 1):
            body = " ".join(draw.choices(words, k=BODY_BYTES // 7))
            tables["post"].append(
                (*thread, post, draw.choice(members), body, (created + delay).isoformat()))
        for member in draw.sample(members, draw.randint(0, VOTES_PER_THREAD_MAX)):
            tables["vote"].append((*thread, member))

    for reader in members[:READERS]:
        for author in draw.sample(members, SUBSCRIPTIONS_PER_READER):
            tables["subscription"].append((reader, author))
    return tables


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path)
    parser.add_argument("--threads", type=int, default=5000, help="each has 20 posts of 1 KB")
    parser.add_argument("--members", type=int, default=2000, help="at least 200")
    options = parser.parse_args()
    options.directory.mkdir(parents=True, exist_ok=True)
    for name, rows in generate(options.threads, options.members).items():
        with open(options.directory / f"{name}.csv", "w", newline="") as file:
            csv.writer(file).writerows(rows)
