/* A library that callgrind.py preloads into a server, so that the same requests give the same counts.
 *
 * The server connects to the Unix socket $CALLGRIND_CONTROL. Whenever it has nothing left to do, it takes commands of
 * one byte from there, and sends each back when it is done:
 *
 *     s  Stop the clocks of the main thread. No timer expires after that, and a reading is no system call.
 *     i  Begin to count.
 *     d  Write the counts since the last "d" to a file.
 *     p  Pause until the next command, so that the requests sent meanwhile arrive in one iteration.
 *     c  Continue.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <sys/un.h>
#include <time.h>
#include <unistd.h>
#include <valgrind/callgrind.h>

enum {
    CLOCKS = CLOCK_BOOTTIME + 1
};

static int control = -1;
static __thread int is_stopped;
static struct timespec stopped_at[CLOCKS];

int clock_gettime(clockid_t clock, struct timespec *now)
{
    static int (*real)(clockid_t, struct timespec *);
    if (is_stopped && clock >= 0 && clock < CLOCKS) {
        *now = stopped_at[clock];
        return 0;
    }
    if (real == NULL) {
        real = dlsym(RTLD_NEXT, "clock_gettime");
    }
    return real(clock, now);
}

/* The watchdog of scripts must not interrupt them either. The system call is still made, and counted. */
int timer_settime(timer_t timer, int flags, const struct itimerspec *value, struct itimerspec *old)
{
    static int (*real)(timer_t, int, const struct itimerspec *, struct itimerspec *);
    static const struct itimerspec never;
    if (real == NULL) {
        real = dlsym(RTLD_NEXT, "timer_settime");
    }
    return real(timer, flags, is_stopped ? &never : value, old);
}

static void connect_control(void)
{
    struct sockaddr_un address = {AF_UNIX};
    strncpy(address.sun_path, getenv("CALLGRIND_CONTROL"), sizeof address.sun_path - 1);
    control = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (connect(control, (struct sockaddr *)&address, sizeof address) != 0) {
        abort();
    }
}

static void run_command(void)
{
    char command;
    do {
        if (read(control, &command, 1) != 1) {
            _exit(1);
        }
        if (command == 's') {
            for (clockid_t clock = 0; clock < CLOCKS; clock++) {
                clock_gettime(clock, &stopped_at[clock]);
            }
            is_stopped = 1;
        } else if (command == 'i') {
            CALLGRIND_TOGGLE_COLLECT; /* the start turns it on, and it must be off while the server waits */
            CALLGRIND_START_INSTRUMENTATION;
            CALLGRIND_TOGGLE_COLLECT;
        } else if (command == 'd') {
            CALLGRIND_DUMP_STATS;
        }
        if (write(control, &command, 1) != 1) {
            _exit(1);
        }
    } while (command == 'p');
}

/* Run commands until the poller has an event, or the time is up. */
static void wait_for_events(int poller, int timeout_ms)
{
    if (control < 0) {
        connect_control();
    }
    struct pollfd watched[] = {{poller, POLLIN}, {control, POLLIN}};
    while (poll(watched, 2, is_stopped ? -1 : timeout_ms) > 0 && !watched[0].revents) {
        run_command();
    }
}

int epoll_wait(int poller, struct epoll_event *events, int most, int timeout_ms)
{
    if (timeout_ms != 0) {
        CALLGRIND_TOGGLE_COLLECT;
        wait_for_events(poller, timeout_ms);
        CALLGRIND_TOGGLE_COLLECT;
    }
    return epoll_pwait(poller, events, most, 0, NULL);
}
