"""pgbench as a client of PostgreSQL or of `aspen gateway`."""

import os
import re
import statistics

import stores
from system import free_ports, run


class Gateway(stores.Aspen):
    """A cluster with one gateway."""

    def start_gateway(self):
        [self.port] = free_ports(1)
        listen = f"127.0.0.1:{self.port}"
        words = ("gateway", "--connect", self.address(), "--listen", listen)
        self.spawn("gateway", self.options.aspen, *words)
        self.wait("the gateway", lambda: "ready" in self.output("gateway"))

    def sql(self, text):
        psql = (self.options.peers / "psql", "-XAtq", "-v", "ON_ERROR_STOP=1", "-d", self.url())
        return run(*psql, input=text, env=self.environment())

    def environment(self):
        return {"PGPASSWORD": self.address().read_text().strip()}

    def url(self):
        return f"postgresql://app@127.0.0.1:{self.port}"


class Postgres(stores.Postgres):
    def url(self):
        return self.address()


def measure(store, scripts, connections, sampled=1):
    """Runs the scripts in equal shares, with prepared statements. Fails if any statement does.

    `sampled` is the share of the transactions whose latency pgbench logs.
    """
    files = []
    for number, script in enumerate(scripts):
        file = store.directory / f"script-{number}.sql"
        file.write_text(script)
        files += ["--file", file]
    threads = min(connections, len(os.sched_getaffinity(0)))
    printed = run(
        store.options.peers / "pgbench", "--no-vacuum", "--protocol=prepared", *files,
        "--client", connections, "--jobs", threads, "--time", store.options.seconds,
        "--log", "--log-prefix", store.directory / "latency", "--sampling-rate", sampled,
        store.url(), env=store.environment())

    latencies = []
    for samples in store.directory.glob("latency.*"):
        latencies += [int(line.split()[2]) / 1e3 for line in samples.read_text().splitlines()]
        samples.unlink()
    percentiles = statistics.quantiles(latencies, n=100)
    rate = float(re.search(r"tps = ([\d.]+)", printed)[1])
    return dict(
        rate=round(rate), p50_ms=round(percentiles[49], 3), p99_ms=round(percentiles[98], 3))
