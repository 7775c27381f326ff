#!/bin/sh
# Renders top.svg, a screenshot of `aspen top` on a dev cluster under load. Requires tmux and a
# Python interpreter (PYTHON) with rich and the aspen wheel from `make clients`.
# Usage: docs/pictures/top.sh ASPEN_BINARY
set -eu

aspen=$(realpath "$1")
here=$(cd "$(dirname "$0")" && pwd)
directory=$(mktemp -d)
"$aspen" build "$here/../../examples/bank" -o "$directory/bank.wasm" > "$directory/build.log" 2>&1
cd "$directory"
"$aspen" dev --nodes 3 > dev.log 2>&1 &
dev=$!
trap 'kill -INT $dev; wait $dev || true; rm -rf "$directory"' EXIT
until grep -q ^ready dev.log; do sleep 0.1; done
"$aspen" upload bank.wasm --name bank > /dev/null

${PYTHON:-python3} - << 'PYTHON' &
import asyncio, time, aspen

async def main():
    client = await aspen.connect_async()
    end = time.monotonic() + 14
    async def work(n):
        key = f"account/{n}"
        for account in [str(n), f"{n}b"]:
            await client.call("bank", "open", account, 1_000, key=f"account/{account}")
        while time.monotonic() < end:
            await client.call("bank", "transfer", str(n), f"{n}b", 1, key=key, cross_shard=True)
            await asyncio.gather(client.put(f"order/{n}", "paid"), client.get(key), client.get(f"order/{n}"))
    await asyncio.gather(*map(work, range(8)))

asyncio.run(main())
PYTHON
load=$!
tmux -L picture new-session -d -x 100 -y 18 "$aspen top"
sleep 10
tmux -L picture capture-pane -epN > screen
tmux -L picture kill-server
wait $load
${PYTHON:-python3} - "$here/top.svg" << 'PYTHON'
import re
import sys
from rich.console import Console
from rich.text import Text

with open("screen") as screen, open("/dev/null", "w") as nowhere:
    console = Console(record=True, width=100, file=nowhere)
    console.print(Text.from_ansi(screen.read().rstrip("\n")))
# Remove external fonts.
svg = re.sub(r"@font-face {.*?}\n", "", console.export_svg(title="aspen top"), flags=re.DOTALL)
with open(sys.argv[1], "w") as picture:
    picture.write("\n".join(line.rstrip() for line in svg.splitlines()) + "\n")
PYTHON
