/* Preloaded into a server, so that a replay of hours takes seconds, and does not depend on the machine's speed.
 * The file $CLOCK_FILE holds two times in nanoseconds: of the wall clock, and of the monotonic clock.
 * While they are 0, the real clocks apply. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static volatile int64_t *times_ns;

__attribute__((constructor)) static void map_file(void)
{
    times_ns = mmap(NULL, 2 * sizeof *times_ns, PROT_READ, MAP_SHARED, open(getenv("CLOCK_FILE"), O_RDONLY), 0);
    if (times_ns == MAP_FAILED) {
        perror("CLOCK_FILE");
        exit(1);
    }
}

int clock_gettime(clockid_t clock, struct timespec *result)
{
    int is_wall = clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE;
    if (!times_ns || !times_ns[1] || !(is_wall || clock == CLOCK_MONOTONIC)) {
        return syscall(SYS_clock_gettime, clock, result);
    }
    int64_t now_ns = times_ns[is_wall ? 0 : 1];
    *result = (struct timespec){now_ns / 1000000000, now_ns % 1000000000};
    return 0;
}

int gettimeofday(struct timeval *result, void *zone)
{
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    *result = (struct timeval){now.tv_sec, now.tv_nsec / 1000};
    return zone ? syscall(SYS_gettimeofday, NULL, zone) : 0;
}

time_t time(time_t *result)
{
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (result) {
        *result = now.tv_sec;
    }
    return now.tv_sec;
}

/* Valkey reads the time from the processor if /proc/cpuinfo says that this is reliable. */
FILE *fopen(const char *path, const char *mode)
{
    FILE *(*real)(const char *, const char *) = dlsym(RTLD_NEXT, "fopen64");
    return real(strcmp(path, "/proc/cpuinfo") ? path : "/dev/null", mode);
}

FILE *fopen64(const char *path, const char *mode) __attribute__((alias("fopen")));
