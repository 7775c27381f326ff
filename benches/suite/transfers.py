"""Compares Aspen with PostgreSQL on transfers between any two accounts, most of them cross-shard.

The stores take turns. A run fails unless the balances reflect exactly the acknowledged transfers.
"""

import peers
import stores
from system import log
from tpcc import wait_until_idle

PATTERNS = {"uniform": 0, "Zipf 1": 1}


class Aspen(stores.Aspen):
    CLIENTS = [(64, 1), (256, 1), (1024, 1), (2048, 1), (4096, 1)]

    def start(self):
        return super().start(self.options.shards)


class Postgres(stores.Postgres):
    CLIENTS = [(8, 8), (32, 32), (256, 4), (256, 16), (256, 64)]


def measure(options, directory):
    peers.install(options, directory)
    with (
        Aspen(directory / "aspen", options, options.replicas, options.keys) as aspen,
        Postgres(directory / "postgres", options, options.replicas, options.keys) as postgres,
    ):
        results = {}
        for store in (aspen, postgres):
            results[store] = dict(store=store.NAME, version=store.start()[0], trials=[], runs=[])
            store.fill()

        def turn(store, pattern, clients, share, seed):
            wait_until_idle(results)
            run = store.load(
                "transfer", zipf=PATTERNS[pattern], in_flight=clients[0], connections=clients[1],
                seconds=options.seconds * share, seed=seed)
            log(f"{store.NAME:10} {pattern:7} {clients} {run['rate']:,}/s, p99 {run['p99_ms']} ms")
            return run | dict(pattern=pattern, clients=clients)

        for pattern in PATTERNS:
            best = {}
            for store, result in results.items():
                trials = [turn(store, pattern, it, 0.4, 1000) for it in [(1, 1), *store.CLIENTS]]
                best[store] = max(trials, key=lambda it: it["rate"])["clients"]
                result["trials"] += trials
            for number in range(options.rounds):
                for store, result in results.items():
                    result["runs"].append(turn(store, pattern, best[store], 1, number))
        for store in results:
            store.audit("accounts", "transfer")
    settings = {it: getattr(options, it) for it in ("keys", "replicas", "shards", "rounds")}
    return settings | {"stores": list(results.values())}
