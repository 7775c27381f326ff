"""Starts each store on loopback.

`start` returns the version and settings that the servers report. `CLIENTS` lists the combinations
of operations in flight and connections from which the comparison picks the fastest.
"""

import json
import os
import pwd
import signal
from collections import Counter

from system import ROOT, Failure, Servers, free_ports, run


class Store(Servers):
    def __init__(self, directory, options, replicas, keys):
        super().__init__(directory)
        self.options, self.keys, self.checksums = options, keys, Counter()
        self.replicas, self.nodes = replicas, range(1, replicas + 1)
        self.commits, self.turns = Counter(), 0

    def generator(self):
        return self.options.peer_load

    def environment(self):
        return os.environ

    def command(self, command, **options):
        words = [self.generator(), command, "--connect", self.address(), "--keys", self.keys]
        for name, value in options.items():
            words += ["--" + name.replace("_", "-"), value]
        return words

    def load(self, command, **options):
        words = self.command(command, **options)
        result = json.loads(run(*words, stderr=None, env=self.environment()))
        self.check_running()
        if "rate" in result and "checksum" in result:
            self.checksums[command] += result.pop("checksum")
        return result

    def fill(self):
        self.load("fill")

    def audit(self, what, operation):
        """Fails unless the data reflects exactly the acknowledged operations."""
        wanted = {"count": self.keys, "checksum": self.checksums[operation] % 2**64}
        expect(f"the audit of the {what}", self.load(f"audit-{what}"), wanted)


def expect(what, found, wanted):
    if found != wanted:
        raise Failure(f"{what}: expected {wanted}, found {found}")
    return found


class Aspen(Store):
    NAME = "Aspen"
    CLIENTS = [(256, 1), (256, 4)]
    # Further arguments of `aspen node`.
    node_options = ()

    def start(self, shards=None, cgroups=None):
        """Uses the server's default if `shards` is None."""
        self.cgroups = cgroups
        count = ("--shards", shards) if shards else ()
        self.start_node(1, "--init", *count, "--replicas", self.replicas)
        self.shards = shards or len(self.cli("cluster", "status")["shards"])
        for node in self.nodes[1:]:
            self.start_node(node, "--join", self.address())
        self.wait("the replicas", self.is_settled)
        placed = self.cli("cluster", "status")
        settings = {"shards": len(placed["shards"]), "replicas": placed["factor"]}
        return run(self.options.aspen, "--version").split()[1], settings

    def start_node(self, node, *words):
        enter = self.cgroups[node].enter if self.cgroups else None
        words = (*words, *self.node_options)
        self.spawn(node, self.options.aspen, "node", "--data", node, *words, preexec_fn=enter)
        self.wait(f"node {node}", lambda: f"ready {node}/" in self.output(node), 1800)

    def cli(self, *words):
        return json.loads(run(self.options.aspen, "--connect", self.address(), *words, "--json"))

    def is_settled(self):
        """Returns true if exactly the running nodes vote, and each has applied every entry."""
        rows = self.cli("status")
        voters = [{"node": node, "voter": True} for node in sorted(self.processes)]
        return (
            len(rows) == self.shards * self.replicas
            and all(row.get("replicas") == voters and row["leader"] for row in rows)
            and len({(it["shard"], it[at]) for it in rows for at in ("applied", "last")})
            == self.shards)

    def generator(self):
        return self.options.load

    def address(self):
        return self.directory / "1/ticket"

    def fill(self):
        upload = ("upload", self.options.bank, "--name", "bank")
        run(self.options.aspen, "--connect", self.address(), *upload)
        self.load("fill-keys")
        self.load("fill-accounts")


class Etcd(Store):
    NAME = "etcd"
    # Fewer operations in flight cause fewer conflicts.
    CLIENTS = [(256, 1), (256, 4), (16, 1)]

    def start(self):
        urls = [f"http://127.0.0.1:{port}" for port in free_ports(2 * self.replicas)]
        self.urls, peers = urls[::2], urls[1::2]
        members = ",".join(f"{node}={url}" for node, url in zip(self.nodes, peers))
        for node, client, peer in zip(self.nodes, self.urls, peers):
            self.spawn(
                node, self.options.peers / "etcd", "--name", node, "--initial-cluster", members,
                "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
                "--listen-client-urls", client, "--advertise-client-urls", client, env={})
        version = self.wait("a leader", self.leader)["Status"]["version"]
        members = len(self.cli("member", "list")["members"])
        return version, {"members": expect("members", members, self.replicas)}

    def cli(self, *words):
        flags = ("--endpoints", ",".join(self.urls), "-w", "json")
        return json.loads(run(self.options.peers / "etcdctl", *flags, *words, env={}))

    def fill(self):
        super().fill()
        # Reads in etcd 3.4 are much slower after a bulk load, until the member restarts.
        commands = {node: process.args for node, process in self.processes.items()}
        for node in commands:
            self.stop(node, self.KILL)
        for node, words in commands.items():
            self.spawn(node, *words, env={})
        self.wait("the restart", lambda: self.cli("get", "probe"))

    def leader(self):
        for member in self.cli("endpoint", "status"):
            if member["Status"].get("leader") == member["Status"]["header"]["member_id"]:
                return member
        return None

    def address(self):
        return self.wait("a leader", self.leader)["Endpoint"].replace("http", "etcd")


class Valkey(Store):
    NAME = "Valkey"
    CLIENTS = [(256, 1), (256, 4)]
    # SIGKILL would leave a forked child running.
    KILL = signal.SIGTERM
    SETTINGS = {"appendonly": "yes", "appendfsync": "always", "no-appendfsync-on-rewrite": "no"}

    def start(self):
        self.ports = free_ports(self.replicas)
        for node, port in zip(self.nodes, self.ports):
            (self.directory / str(node)).mkdir()
            self.spawn(
                node, self.options.peers / "valkey-server", "--bind", "127.0.0.1", "--port", port,
                "--dir", node, "--save", "", "--repl-diskless-sync-delay", 0,
                "--shutdown-on-sigterm", "now", "force",
                *(word for name, value in self.SETTINGS.items() for word in (f"--{name}", value)),
                *(("--replicaof", "127.0.0.1", self.ports[0]) if node > 1 else ()))
            words = self.wait("Valkey", lambda: self.cli(port, "CONFIG", "GET", *self.SETTINGS))
            settings = expect("settings", dict(zip(words[::2], words[1::2])), self.SETTINGS)
        self.wait("the replicas", self.is_replicated)
        info = dict(it.split(":", 1) for it in self.cli(self.ports[0], "INFO") if ":" in it)
        return info["valkey_version"], {**settings, "connected_slaves": info["connected_slaves"]}

    def cli(self, port, *words, **options):
        return run(self.options.peers / "valkey-cli", "-e", "-p", port, *words, **options).split()

    def is_replicated(self):
        others = str(self.replicas - 1)
        commands = f"SET probe 1\nWAIT {others} 1500\nWAITAOF 1 {others} 1500\n"
        return self.cli(self.ports[0], input=commands) == ["OK", others, "1", others]

    def address(self):
        if not self.is_replicated():
            raise Failure("a Valkey replica has stopped syncing")
        return f"valkey://127.0.0.1:{self.ports[0]}"


class Postgres(Store):
    NAME = "PostgreSQL"
    # Each connection is a process that commits one transaction at a time.
    CLIENTS = [(256, 4), (256, 16), (256, 64)]
    # An immediate shutdown, which also stops the backends and frees the shared memory.
    KILL = signal.SIGQUIT

    def start(self):
        self.ports, self.user = free_ports(self.replicas), {}
        if os.geteuid() == 0:
            # PostgreSQL refuses to run as root.
            nobody = pwd.getpwnam("nobody")
            self.user = {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}
            self.directory.parent.chmod(0o711)
            os.chown(self.directory, nobody.pw_uid, nobody.pw_gid)
        wanted = {"fsync": "on", "synchronous_commit": "on", "shared_buffers": "512MB"}
        if self.replicas > 1:
            wanted["synchronous_standby_names"] = "ANY 1 (*)"
        # A superuser can run commands, so other local users must not be able to connect.
        self.password = os.urandom(16).hex()
        secret = self.directory / "password"
        self.directory.chmod(0o700)
        secret.write_text(self.password)
        self.tool(
            "initdb", "-NU", "postgres", "-A", "scram-sha-256", "-c", "scram_iterations=1",
            "--pwfile", secret, "--no-locale", 1)
        for node, port in zip(self.nodes, self.ports):
            if node > 1:
                self.tool("pg_basebackup", "-d", self.address(), "-NR", "-c", "fast", "-D", node)
            self.spawn(
                node, self.options.peers / "postgres", "-D", node, "-h", "127.0.0.1", "-p", port,
                "-k", "", "-N", 300, *(f"--{name}={value}" for name, value in wanted.items()),
                **self.user)
            show = [f"SHOW {name}" for name in wanted]
            values = self.wait("PostgreSQL", lambda: self.sql(";".join(show), node)).splitlines()
            settings = expect("settings", dict(zip(wanted, values)), wanted)
        standbys = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'"
        self.wait("the standbys", lambda: int(self.sql(standbys)) == self.replicas - 1)
        self.sql((ROOT / "benches/peers/schema.sql").read_text())
        return self.sql("SHOW server_version"), {**settings, "standbys": self.sql(standbys)}

    def tool(self, name, *words):
        try:
            return run(
                self.options.peers / name, *words, cwd=self.directory, env=self.environment(),
                **self.user)
        except PermissionError as error:
            raise Failure(f"{error}; run the comparison as a user other than root") from error

    def environment(self):
        return {"PGPASSWORD": self.password}

    def sql(self, text, node=1):
        return self.tool("psql", "-XAt", "-d", self.address(node), "-c", text)

    def address(self, node=1):
        return f"postgresql://postgres@127.0.0.1:{self.ports[node - 1]}"
