/* The watch over a script that runs: who calls it is lua_bridge.c, what it calls is on_watch() of sandbox.lua.
 *
 * A hook for each so many instructions costs Lua a third of its speed, on every instruction. So there is none until a
 * script has run for some milliseconds: then a timer of the thread's CPU time sends the thread a signal, as a profiler
 * does, and the hook is set from there. Where there are no such timers, the hook stays.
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

/* What sandbox.lua hands over, by its place in the bridge's table; and the way back to the bridge. */
enum { RUN_SCRIPT = 1, RUN_FUNCTION, FUNCTIONS, DECODE, LOOK, BOX };

enum { LOOK_EVERY_NS = 5000000, IDLE_MAX = 20, INSTRUCTIONS = 20000 };

typedef struct {
    lua_State *state; /* NULL while nothing runs */
    int table;        /* the bridge's */
} Running;

typedef struct {
    Running running;
    unsigned runs, seen; /* scripts so far, and at the last signal */
    int idle;            /* signals since the last script */
    int is_ticking;      /* the timer runs */
    int forks;           /* when it was made: a child has none */
#ifdef __linux__
    timer_t timer;
#endif
    int has_timer;
} Watch;

static _Thread_local Watch watch;
static volatile int forks = 1;
static pthread_key_t at_thread_end;

static void look(lua_State *L, void *record)
{
    if (watch.is_ticking || watch.running.state == NULL)
        lua.sethook(L, NULL, 0, 0);
    if (watch.running.state == NULL) /* the script ended just after the signal */
        return;
    lua.rawgeti(L, REGISTRY, watch.running.table);
    lua.rawgeti(L, -1, LOOK);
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
        /* Set again where it stands: the script may have been taking the last one away when the signal came. */
        if (lua.gethookmask(watch.running.state) == 0 || lua.gethook(watch.running.state) == look)
            lua.sethook(watch.running.state, look, HOOK_COUNT, 1);
    } else if (++watch.idle > IDLE_MAX && watch.is_ticking) {
        watch.is_ticking = 0;
        tick_every(0);
    }
}

static void end_timer(void *unused)
{
    if (watch.has_timer && watch.forks == forks)
        timer_delete(watch.timer);
    watch.has_timer = watch.is_ticking = 0;
}

/* SIGURG, as nobody means anything by it and it is ignored where it comes unasked. */
static int make_timer(void)
{
    struct sigaction present, wanted = {.sa_handler = on_signal, .sa_flags = SA_RESTART};
    struct sigevent event = {.sigev_notify = SIGEV_THREAD_ID, .sigev_signo = SIGURG};
    if (sigaction(SIGURG, NULL, &present) != 0)
        return 0;
    if (present.sa_handler != on_signal) {
        if (present.sa_handler != SIG_DFL && present.sa_handler != SIG_IGN)
            return 0;
        if (sigaction(SIGURG, &wanted, NULL) != 0)
            return 0;
    }
    event.sigev_notify_thread_id = (pid_t)syscall(SYS_gettid);
    if (timer_create(CLOCK_THREAD_CPUTIME_ID, &event, &watch.timer) != 0)
        return 0;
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
    return watch.has_timer && tick_every(LOOK_EVERY_NS);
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

/* A script begins; answers what `watch.running` was and is to be again. */
static Running begin_watch(lua_State *L, int table, int may_signal)
{
    Running outer = watch.running;
    watch.runs++; /* before the timer is looked at: from here on no signal stops it */
    watch.running.table = table;
    atomic_signal_fence(memory_order_seq_cst);
    if (!watch.is_ticking && may_signal)
        watch.is_ticking = start_ticking();
    if (!watch.is_ticking && lua.gethookmask(L) == 0)
        lua.sethook(L, look, HOOK_COUNT, INSTRUCTIONS);
    watch.running.state = L;
    atomic_signal_fence(memory_order_seq_cst);
    return outer;
}

/* When the module is loaded; whether it went well. */
static int prepare_watch(void)
{
    return pthread_key_create(&at_thread_end, end_timer) == 0 && pthread_atfork(NULL, NULL, record_fork) == 0;
}

#endif
