"""Processes, cgroups and a description of the machine."""

import contextlib
import hashlib
import os
import re
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
RELEASE = ROOT / "target/release"
STARTED = time.monotonic()


class Failure(Exception):
    """Stops the benchmark with a message."""


def log(text):
    minutes, seconds = divmod(int(time.monotonic() - STARTED), 60)
    print(f"[{minutes:02}:{seconds:02}] {text}", file=sys.stderr, flush=True)


def run(*words, stderr=subprocess.PIPE, **options):
    """Returns the output of a command that must succeed."""
    words = list(map(str, words))
    done = subprocess.run(words, stdout=subprocess.PIPE, stderr=stderr, text=True, **options)
    if done.returncode:
        raise Failure(f"`{' '.join(words)}` failed\n{done.stdout[-2000:]}{done.stderr or ''}")
    return done.stdout.strip()


def free_ports(count):
    with contextlib.ExitStack() as stack:
        bound = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [it.getsockname()[1] for it in bound]


class Servers(contextlib.AbstractContextManager):
    """Numbered processes and their directory. Neither outlives the `with` block."""

    KILL = signal.SIGKILL

    def __init__(self, directory):
        directory.mkdir()
        self.directory, self.processes = directory, {}
        # Added to the environment of each process.
        self.variables = {}

    def __exit__(self, kind, *_):
        if kind is Failure:
            for node, process in self.processes.items():
                state = "is running" if process.poll() is None else f"exited ({process.returncode})"
                log(f"node {node} {state}; its log ends with:\n{self.output(node)[-1500:]}")
        for node in list(self.processes):
            self.stop(node, self.KILL)
        shutil.rmtree(self.directory)

    def spawn(self, node, *words, **options):
        options["env"] = options.get("env", os.environ) | self.variables
        with open(self.directory / f"{node}.log", "w") as file:
            self.processes[node] = subprocess.Popen(
                list(map(str, words)), cwd=self.directory, stdin=subprocess.DEVNULL, stdout=file,
                stderr=file, start_new_session=True, **options)

    def output(self, node):
        return (self.directory / f"{node}.log").read_text()

    def stop(self, node, how):
        process = self.processes.pop(node)
        process.send_signal(how)
        try:
            return process.wait()
        finally:
            process.kill()

    def check_running(self):
        if any(process.poll() is not None for process in list(self.processes.values())):
            raise Failure("a server exited")

    def wait(self, what, probe, seconds=120):
        """Returns the first true result of `probe`. Polling adds about 5% to a long wait."""
        begun, last, reported = time.monotonic(), "", 0
        while (waited := time.monotonic() - begun) < seconds:
            self.check_running()
            try:
                if found := probe():
                    return found
            except Failure as error:
                last = error
            if waited > reported + 30:
                reported = waited
                log(f"waiting for {what}")
            time.sleep(min(0.05 + waited / 20, 1))
        raise Failure(f"timed out after {seconds} s waiting for {what}\n{last}")


class Cgroup(contextlib.AbstractContextManager):
    """Limits either memory, including the page cache and without swap, or CPU time."""

    # The default period of 100 ms would stall a node for most of that time.
    PERIOD_MICROS = 10_000

    def __init__(self, parent, node, limit=None, cores=None):
        controller = "cpu" if cores else "memory"
        if parent is None:
            lines = re.findall(r"\d+:(.*?):(.*)", Path("/proc/self/cgroup").read_text())
            own = {name: path for names, path in lines for name in names.split(",")}
            mount = controller if controller in own else ""
            parent = Path(f"/sys/fs/cgroup/{mount}{own.get(mount, '')}")
        self.path = parent / f"aspen-bench-{os.getpid()}-{node}"
        self.is_v1 = not (parent / "cgroup.controllers").exists()
        if cores:
            period, quota = self.PERIOD_MICROS, round(cores * self.PERIOD_MICROS)
            v1, v2 = {"cfs_period_us": period, "cfs_quota_us": quota}, {"max": f"{quota} {period}"}
        else:
            v1, v2 = {"limit_in_bytes": limit, "swappiness": 0}, {"max": limit, "swap.max": 0}
        try:
            self.path.mkdir()
            for name, value in (v1 if self.is_v1 else v2).items():
                # Do not create the file: an ordinary directory would pass as a cgroup.
                with open(self.path / f"{controller}.{name}", "r+") as file:
                    file.write(str(value))
        except OSError as error:
            self.__exit__()
            raise Failure(
                f"cannot limit a node's {controller}: {error}\nRun as root. On cgroup v2, also "
                f"pass --cgroup with a cgroup that delegates {controller}, such as /sys/fs/cgroup."
            ) from error

    def __exit__(self, *_):
        with contextlib.suppress(OSError):
            self.path.rmdir()

    def enter(self):
        self.add(os.getpid())

    def add(self, pid):
        (self.path / "cgroup.procs").write_text(str(pid))

    def lift(self):
        """Removes a limit on CPU time."""
        name, value = ("cfs_quota_us", "-1") if self.is_v1 else ("max", "max")
        (self.path / f"cpu.{name}").write_text(value)

    def usage(self):
        name = "memory.usage_in_bytes" if self.is_v1 else "memory.current"
        return int((self.path / name).read_text())


def proc_field(file, name):
    found = re.search(rf"^{name}\s*:\s*(.*?)( kB)?$", Path("/proc", file).read_text(), re.M)
    return found and found[1]


def describe(options):
    """Returns what a reader needs to judge a run."""
    binaries = (options.aspen, options.load)
    if not options.build and any(binary.parent != RELEASE for binary in binaries):
        raise Failure('describe these binaries, for example --build "commit 1a2b3c4, LTO"')
    for binary in binaries:
        if not binary.exists():
            raise Failure(f"{binary} does not exist; run `make bench-{options.command}`")
    filesystem = run("df", "--output=fstype", options.data).split()[-1]
    if filesystem in ("tmpfs", "ramfs"):
        raise Failure(f"{options.data} is in memory, where fsync is free; pass --data")
    return {
        "date": time.strftime("%Y-%m-%d", time.gmtime()),
        "build": options.build or f"commit {run(ROOT / 'release/commit')}, release profile",
        "sha256": hashlib.sha256(options.aspen.read_bytes()).hexdigest(),
        "cpu": proc_field("cpuinfo", "model name") or os.uname().machine,
        "cores": len(os.sched_getaffinity(0)),
        "machine_gib": round(int(proc_field("meminfo", "MemTotal")) / 2**20),
        "filesystem": filesystem,
        "fsync_ms": fsync_ms(options.data),
        "load_average": round(os.getloadavg()[0], 1),
    }


def fsync_ms(directory):
    times = []
    with tempfile.TemporaryFile(dir=directory, buffering=0) as file:
        for _ in range(201):
            begun = time.perf_counter()
            file.write(bytes(4096))
            os.fdatasync(file.fileno())
            times.append(time.perf_counter() - begun)
    return round(statistics.median(times) * 1000, 2)
