"""Controls the emulation of a machine with more cores (`benches/cores.c`). Requires x86-64."""

import contextlib
import mmap
import time

from system import ROOT, run

# The fields of the state that the processes share, each of 8 bytes.
FACTOR, SINCE, CORES, FSYNC, BOOKED = range(5)
# The duration of an emulated fsync, which is that of a fast network disk.
FSYNC_MICROS = 170


class Emulator:
    """A machine on which time passes normally, except within `slow_time`."""

    def __init__(self, directory, cores):
        library, state = directory / "cores.so", directory / "cores.state"
        source = ROOT / "benches/cores.c"
        run("cc", "-O2", "-fno-builtin", "-shared", "-fPIC", source, "-o", library)
        state.write_bytes(bytes(4096))
        # PostgreSQL may run as another user.
        state.chmod(0o666)
        with open(state, "r+b") as file:
            self.shared = memoryview(mmap.mmap(file.fileno(), 4096)).cast("q")
        self.shared[FACTOR], self.shared[CORES] = 1, cores
        self.shared[FSYNC] = 1000 * FSYNC_MICROS
        # With all emulated cores busy, the real ones must still be mostly idle.
        self.factor = max(8, cores * 3 // 2)
        self.server = {"LD_PRELOAD": str(library), "CORES_FILE": str(state)}
        self.client = self.server | {"CORES_FREE": "1"}

    @contextlib.contextmanager
    def slow_time(self):
        self.shared[SINCE] = time.monotonic_ns() + 10**6
        self.shared[FACTOR] = self.factor
        try:
            yield
        finally:
            self.shared[FACTOR] = 1
