/*
 * An LD_PRELOAD shim that shifts one process's wall clock by an offset that can change at any time.
 *
 * Interval clocks (CLOCK_MONOTONIC, CLOCK_BOOTTIME, CPU time) are unaffected, as are libc's internal system calls,
 * such as waits with an absolute deadline. Another process writes the offset to a file; see src/wallclock.rs.
 *
 * 1. Nothing here allocates, locks or resolves a symbol, because an allocator may read the time before constructors
 *    run. The file is mapped on first use, and the time comes from a raw system call.
 * 2. Reads are never torn: the writer fills the inactive slot, then switches slots by changing one byte.
 * 3. Without QUORUMLOCK_WALLCLOCK or its file, the offset is zero.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#if !defined(__linux__) || __SIZEOF_LONG__ != 8
#error "the shifted wall clock is for 64-bit Linux"
#endif

#define SECOND INT64_C(1000000000)

/* The file layout, as src/wallclock.rs writes it. */
struct shift {
    _Atomic int64_t nanoseconds[2];
    _Atomic uint8_t changes; /* its parity selects the active slot */
};

static struct shift unshifted;
static _Atomic(struct shift *) known;

static struct shift *map_file(const char *path)
{
    int file = open(path, O_RDONLY | O_CLOEXEC);
    if (file < 0)
        return &unshifted;
    void *mapped = mmap(NULL, sizeof(struct shift), PROT_READ, MAP_SHARED, file, 0);
    close(file);
    return mapped == MAP_FAILED ? &unshifted : mapped;
}

static struct shift *the_shift(void)
{
    struct shift *shift = atomic_load(&known);
    if (shift != NULL)
        return shift;
    const char *path = getenv("QUORUMLOCK_WALLCLOCK");
    if (path == NULL)
        return &unshifted;
    int error = errno;
    shift = map_file(path);
    errno = error;
    /* Two threads may both have mapped it; both mappings are valid, and one page leaks. */
    atomic_store(&known, shift);
    return shift;
}

static int64_t offset(void)
{
    struct shift *shift = the_shift();
    for (;;) {
        uint8_t changes = atomic_load(&shift->changes);
        int64_t found = atomic_load(&shift->nanoseconds[changes % 2]);
        if (atomic_load(&shift->changes) == changes)
            return found;
    }
}

static int read_clock(clockid_t clock, struct timespec *now)
{
    if (syscall(SYS_clock_gettime, clock, now) != 0)
        return -1;
    if (clock != CLOCK_REALTIME && clock != CLOCK_REALTIME_COARSE)
        return 0;
    int64_t by = offset();
    now->tv_sec += by / SECOND;
    now->tv_nsec += by % SECOND;
    if (now->tv_nsec >= SECOND) {
        now->tv_sec += 1;
        now->tv_nsec -= SECOND;
    } else if (now->tv_nsec < 0) {
        now->tv_sec -= 1;
        now->tv_nsec += SECOND;
    }
    return 0;
}

int clock_gettime(clockid_t clock, struct timespec *now)
{
    return read_clock(clock, now);
}

int gettimeofday(struct timeval *restrict now, void *restrict zone)
{
    struct timespec found;
    if (read_clock(CLOCK_REALTIME, &found) != 0)
        return -1;
    now->tv_sec = found.tv_sec;
    now->tv_usec = found.tv_nsec / 1000;
    if (zone != NULL)
        memset(zone, 0, sizeof(struct timezone));
    return 0;
}

time_t time(time_t *now)
{
    struct timespec found;
    if (read_clock(CLOCK_REALTIME_COARSE, &found) != 0)
        return -1;
    if (now != NULL)
        *now = found.tv_sec;
    return found.tv_sec;
}
