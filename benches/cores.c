// Emulates a machine with more cores by slowing time down. It is loaded with LD_PRELOAD by
// suite/emulator.py, into both stores and their load generators.
//
// Clocks and timeouts run `factor` times slower. After each SLICE of CPU time, a thread books
// `factor` times as long on the first emulated core that is free, and sleeps until then. The real
// cores are then mostly idle, so threads do not wait for them. An fsync only sleeps.
//
// Out of scope: shared caches, memory bandwidth, the latency of a wake-up, and locks in the kernel.
// Ratios between stores are meaningful; rates are not.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <sched.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>
#include <x86intrin.h>

// All times are in nanoseconds.
#define SECOND 1000000000L
#define SLICE 50000L
// The time stamp counter is much cheaper to read than the CPU clock, so it decides when to look.
#define CHECK_CYCLES 50000
// Longer timeouts mean "forever", and would overflow if they were scaled.
#define TIMEOUT_MAX (1 << 24)

// The function that this library hides.
#define REAL(name) \
  ({ static __typeof__(name) *real; real ?: (real = dlsym(RTLD_NEXT, #name)); })

// The contents of the file $CORES_FILE, which all processes share.
static volatile struct {
  long factor;
  // The real time at which the clocks became slow.
  long since;
  long cores;
  long fsync_time;
  // The CPU time of all processes so far.
  long booked;
  long free_at[64];
} *shared;

// With $CORES_FREE, the process has the slow clock but pays for no CPU time, like a remote client.
static int is_free;

static __thread __attribute__((tls_model("initial-exec"))) long paid, checked, calls;

static long to_nanos(struct timespec time) { return time.tv_sec * SECOND + time.tv_nsec; }

static struct timespec to_timespec(long time) {
  return (struct timespec){time / SECOND, time % SECOND};
}

static long real_time(clockid_t clock) {
  struct timespec time;
  REAL(clock_gettime)(clock, &time);
  return to_nanos(time);
}

static long factor(void) { return shared ? shared->factor : 1; }

// Returns how far the slow clocks are behind at the real time `now`.
static long lag(long now) {
  if (!shared) return 0;
  long elapsed = now - shared->since;
  return elapsed - elapsed / shared->factor;
}

static void sleep_until(long real_end) {
  struct timespec end = to_timespec(real_end);
  while (REAL(clock_nanosleep)(CLOCK_MONOTONIC, TIMER_ABSTIME, &end, 0) == EINTR) {}
}

// Books CPU time on the first free core, and returns the real time at which it ends.
static long book(long start, long used) {
  __sync_fetch_and_add(&shared->booked, used);
  for (;;) {
    int first = 0;
    for (int core = 1; core < shared->cores; core++) {
      if (shared->free_at[core] < shared->free_at[first]) first = core;
    }
    long free_at = shared->free_at[first];
    long end = (free_at > start ? free_at : start) + used * factor();
    if (__sync_bool_compare_and_swap(&shared->free_at[first], free_at, end)) return end;
  }
}

// Sleeps for the CPU time that this thread has used, once that is a whole slice.
static void pay(void) {
  if (!shared || is_free || __rdtsc() - checked < CHECK_CYCLES) return;
  int saved_errno = errno;
  long used = real_time(CLOCK_THREAD_CPUTIME_ID) - paid;
  if (used >= SLICE && factor() > 1) sleep_until(book(real_time(CLOCK_MONOTONIC) - used, used));
  // The CPU clock starts again after a fork.
  if (used < 0 || used >= SLICE) paid = real_time(CLOCK_THREAD_CPUTIME_ID);
  checked = __rdtsc();
  errno = saved_errno;
}

// A timer would cost as much as the work. These functions are called often everywhere, even while a
// lock is held.
#define HOOK(result, name, type)                       \
  result name(type first, const void *second, size_t size) { \
    if (++calls % 32 == 0) pay();                      \
    return REAL(name)(first, second, size);            \
  }
HOOK(void *, memcpy, void *)
HOOK(void *, memmove, void *)
HOOK(int, memcmp, const void *)
HOOK(int, bcmp, const void *)

__attribute__((constructor)) static void begin(void) {
  int file = open(getenv("CORES_FILE"), O_RDWR | O_CLOEXEC);
  void *mapped = mmap(0, 4096, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
  if (mapped == MAP_FAILED) abort();
  close(file);
  prctl(PR_SET_TIMERSLACK, 1);
  is_free = getenv("CORES_FREE") != NULL;
  shared = mapped;
}

int sched_getaffinity(pid_t process, size_t size, cpu_set_t *set) {
  memset(set, 0, size);
  for (int core = 0; core < (shared ? shared->cores : 1); core++) CPU_SET_S(core, size, set);
  return 0;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
  if (clock == CLOCK_THREAD_CPUTIME_ID || clock == CLOCK_PROCESS_CPUTIME_ID) {
    return REAL(clock_gettime)(clock, time);
  }
  long now = real_time(CLOCK_MONOTONIC);
  *time = to_timespec((clock == CLOCK_MONOTONIC ? now : real_time(clock)) - lag(now));
  return 0;
}

int gettimeofday(struct timeval *time, void *zone) {
  struct timespec now;
  clock_gettime(CLOCK_REALTIME, &now);
  *time = (struct timeval){now.tv_sec, now.tv_nsec / 1000};
  return 0;
}

int epoll_wait(int file, struct epoll_event *events, int count, int ms) {
  return REAL(epoll_wait)(file, events, count, ms > 0 && ms < TIMEOUT_MAX ? ms * factor() : ms);
}

int clock_nanosleep(clockid_t clock, int flags, const struct timespec *time, struct timespec *rest) {
  struct timespec start = {0};
  if (flags & TIMER_ABSTIME) clock_gettime(clock, &start);
  sleep_until(real_time(CLOCK_MONOTONIC) + (to_nanos(*time) - to_nanos(start)) * factor());
  return 0;
}

int nanosleep(const struct timespec *time, struct timespec *rest) {
  return clock_nanosleep(CLOCK_MONOTONIC, 0, time, rest);
}

// Rust's locks and timeouts call futex(2) through this function.
long syscall(long number, ...) {
  long args[6];
  va_list list;
  va_start(list, number);
  for (int at = 0; at < 6; at++) args[at] = va_arg(list, long);
  va_end(list);

  int operation = args[1] & FUTEX_CMD_MASK;
  int is_wait = number == SYS_futex && (operation == FUTEX_WAIT || operation == FUTEX_WAIT_BITSET);
  struct timespec *timeout = (void *)args[3], slowed;
  if (is_wait && timeout && timeout->tv_sec < TIMEOUT_MAX) {
    // FUTEX_WAIT takes a duration, and FUTEX_WAIT_BITSET a deadline.
    long now = operation == FUTEX_WAIT ? 0 : real_time(CLOCK_MONOTONIC);
    long left = to_nanos(*timeout) - (now ? now - lag(now) : 0);
    slowed = to_timespec(now + (left > 0 ? left * factor() : 0));
    args[3] = (long)&slowed;
  }
  return REAL(syscall)(number, args[0], args[1], args[2], args[3], args[4], args[5]);
}

int fdatasync(int file) {
  sleep_until(real_time(CLOCK_MONOTONIC) + shared->fsync_time * factor());
  return 0;
}

int fsync(int file) { return fdatasync(file); }
