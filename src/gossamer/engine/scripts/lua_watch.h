/* The script watchdog. lua_bridge.c starts it, and it calls on_watch() in sandbox.lua.
 *
 * A count hook slows every Lua instruction by a third, so none is set until a script has run for a few
 * milliseconds. Then a thread CPU-time timer signals the thread, as a profiler does, and the signal handler sets
 * the hook. On systems without such timers, the hook is always set.
 */
#ifndef LUA_WATCH_H
#define LUA_WATCH_H

#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <string.h>
#include <time.h>
#include <unistd.h>
#ifdef __linux__
#include <sys/syscall.h>
#endif

#include "lua_api.h"

/* Indexes into the bridge's table: the values provided by sandbox.lua, and the pointer back to the bridge. */
enum {
    RUN_SCRIPT = 1,
    RUN_FUNCTION,
    FUNCTIONS,
    DECODE,
    ON_WATCH,
    BOX
};

enum {
    TICK_NS = 5000000,
    IDLE_TICKS_MAX = 20,       /* after so many signals without a script, the timer stops */
    HOOK_INSTRUCTIONS = 20000, /* between calls of the hook, where there is no timer */
};

typedef struct {
    lua_State *state; /* NULL while nothing runs */
    int table;        /* registry reference to the bridge's table */
} Running;

typedef struct {
    Running running;
    unsigned runs, seen; /* scripts started: in total, and as of the last signal */
    int idle;            /* signals since the last script */
    int is_ticking;      /* the timer runs */
    int forks;           /* fork count at creation: a child inherits no timer */
#ifdef __linux__
    timer_t timer;
#endif
    int has_timer;
} Watch;

static _Thread_local Watch watch;
static volatile int forks = 1;
static pthread_key_t at_thread_end;

static void on_hook(lua_State *L, void *record)
{
    if (watch.is_ticking || watch.running.state == NULL) {
        lua.sethook(L, NULL, 0, 0);
    }
    if (watch.running.state == NULL) { /* the script ended just after the signal */
        return;
    }
    lua.rawgeti(L, REGISTRY, watch.running.table);
    lua.rawgeti(L, -1, ON_WATCH);
    lua.call(L, 0, 0);
    lua.settop(L, -2);
}

#ifdef __linux__
#ifndef sigev_notify_thread_id
#define sigev_notify_thread_id _sigev_un._tid
#endif

static int tick_every(long ns)
{
    struct itimerspec interval = {{0, ns}, {0, ns}};
    return timer_settime(watch.timer, 0, &interval, NULL) == 0;
}

static void on_signal(int number)
{
    if (watch.runs != watch.seen) {
        watch.seen = watch.runs;
        watch.idle = 0;
    } else if (watch.running.state != NULL) {
        /* Set the hook even if it is already set: the script may have been removing it when the signal arrived. */
        if (lua.gethookmask(watch.running.state) == 0 || lua.gethook(watch.running.state) == on_hook) {
            lua.sethook(watch.running.state, on_hook, HOOK_COUNT, 1);
        }
    } else if (++watch.idle > IDLE_TICKS_MAX && watch.is_ticking) {
        watch.is_ticking = 0;
        tick_every(0);
    }
}

static void end_timer(void *unused)
{
    if (watch.has_timer && watch.forks == forks) {
        timer_delete(watch.timer);
    }
    watch.is_ticking = 0;
    watch.has_timer = 0;
}

/* Use SIGURG: it is rarely used otherwise, and ignored by default. */
static int make_timer(void)
{
    struct sigaction present;
    struct sigaction wanted = {.sa_handler = on_signal, .sa_flags = SA_RESTART};
    struct sigevent event = {.sigev_notify = SIGEV_THREAD_ID, .sigev_signo = SIGURG};
    if (sigaction(SIGURG, NULL, &present) != 0) {
        return 0;
    }
    if (present.sa_handler != on_signal) {
        if (present.sa_handler != SIG_DFL && present.sa_handler != SIG_IGN) {
            return 0;
        }
        if (sigaction(SIGURG, &wanted, NULL) != 0) {
            return 0;
        }
    }
    event.sigev_notify_thread_id = (pid_t)syscall(SYS_gettid);
    if (timer_create(CLOCK_THREAD_CPUTIME_ID, &event, &watch.timer) != 0) {
        return 0;
    }
    pthread_setspecific(at_thread_end, &watch);
    return 1;
}

static int start_ticking(void)
{
    if (!watch.has_timer || watch.forks != forks) {
        watch.forks = forks;
        watch.has_timer = make_timer();
    }
    watch.idle = 0;
    return watch.has_timer && tick_every(TICK_NS);
}
#else
static int start_ticking(void)
{
    return 0;
}
static void end_timer(void *unused)
{
}
#endif

static void record_fork(void)
{
    forks++;
    watch.is_ticking = 0;
}

/* Start watching a script. Returns the previous `watch.running`, to be restored afterwards. */
static Running begin_watch(lua_State *L, int table, int may_signal)
{
    Running outer = watch.running;
    watch.runs++; /* before checking the timer, so that no signal stops it from now on */
    watch.running.table = table;
    atomic_signal_fence(memory_order_seq_cst);
    if (!watch.is_ticking && may_signal) {
        watch.is_ticking = start_ticking();
    }
    if (!watch.is_ticking && lua.gethookmask(L) == 0) {
        lua.sethook(L, on_hook, HOOK_COUNT, HOOK_INSTRUCTIONS);
    }
    watch.running.state = L;
    atomic_signal_fence(memory_order_seq_cst);
    return outer;
}

/* Called at module load; returns whether it succeeded. */
static int prepare_watch(void)
{
    return pthread_key_create(&at_thread_end, end_timer) == 0 && pthread_atfork(NULL, NULL, record_fork) == 0;
}

#endif
