/* Threads that share a batch of recv or send calls with the main thread. io_threads.py decides when; socket_calls.pyi
 * describes the functions. C99, POSIX, GCC or Clang.
 *
 * The main thread publishes a batch, and every thread claims one call at a time through an atomic counter. The main
 * thread makes all calls that nobody else has claimed, so it only ever waits for calls that are under way.
 *
 * Invariants: the other threads touch no Python object, allocate nothing and handle no signal. No call is under way
 * when a function returns. The sockets are non-blocking, so the GIL stays held.
 */
#define PY_SSIZE_T_CLEAN
#include <Python.h>

#include <pthread.h>
#include <sched.h>
#include <signal.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/uio.h>
#include <time.h>

#define THREADS_MAX 256 /* with the main thread */
#define CALLS_MAX 256
#define PIECES_MAX 64          /* of one send */
#define BUFFER_BYTES (2 << 20) /* of each thread, for one batch of reads */
#define CALLS_TO_WAKE 8        /* with fewer left, another thread would come too late */
#define AWAIT_BATCH_NS 100000  /* a thread polls this long before it sleeps: the writes soon follow the reads */
#define AWAIT_CALLS_NS 30000   /* after this long, a thread has probably lost its core, and the main thread sleeps */
#define NOT_MADE (-(ssize_t)INT_MAX) /* the result of a read for which the thread had no room */

typedef struct {
    int descriptor;
    int pieces; /* 0 for a read */
    struct iovec *spans;
    char *received;
    ssize_t result; /* the bytes, or the negated errno */
} Call;

typedef struct {
    pthread_t id;
    char *buffer;
    size_t used;
    long long reads;
    long long writes;
} __attribute__((aligned(64))) Thread;

static Thread threads[THREADS_MAX]; /* the first is the main thread */
static int thread_count = 1;
static int avoided_core = -1;
static int must_offload; /* the main thread makes no call itself */

static Call reads[CALLS_MAX]; /* their results are still in use during a batch of writes */
static Call writes[CALLS_MAX];
static struct iovec spans[CALLS_MAX * PIECES_MAX];
static int read_count;
static size_t read_bytes;
static int64_t saved_ns;

/* A thread reads these only while it holds a claim, which keeps the batch from ending. */
static Call *batch;
static int batch_size;

/* Atomic. */
static int unclaimed __attribute__((aligned(64)));
static int unfinished __attribute__((aligned(64)));
static int is_stopping;

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t batch_began = PTHREAD_COND_INITIALIZER;
static pthread_cond_t batch_ended = PTHREAD_COND_INITIALIZER;

static int load(int *number)
{
    return __atomic_load_n(number, __ATOMIC_ACQUIRE);
}

static void store(int *number, int value)
{
    __atomic_store_n(number, value, __ATOMIC_RELEASE);
}

static int64_t time_ns(clockid_t clock)
{
    struct timespec now;
    clock_gettime(clock, &now);
    return (int64_t)now.tv_sec * 1000000000 + now.tv_nsec;
}

/* Taking the lock first keeps the signal from falling between a sleeper's test and its sleep. */
static void wake(pthread_cond_t *condition)
{
    pthread_mutex_lock(&lock);
    pthread_mutex_unlock(&lock);
    pthread_cond_signal(condition);
}

static void make_call(Thread *thread, Call *call)
{
    ssize_t result;
    if (call->pieces == 1) {
        result = send(call->descriptor, call->spans->iov_base, call->spans->iov_len, 0);
    } else if (call->pieces > 1) {
        struct msghdr message = {.msg_iov = call->spans, .msg_iovlen = call->pieces};
        result = sendmsg(call->descriptor, &message, 0);
    } else if (BUFFER_BYTES - thread->used >= read_bytes) {
        call->received = thread->buffer + thread->used;
        result = recv(call->descriptor, call->received, read_bytes, 0);
        thread->used += Py_MAX(result, 0);
    } else {
        call->result = NOT_MADE;
        return;
    }
    call->result = result < 0 ? -errno : result;
    thread->reads += call->pieces == 0;
    thread->writes += call->pieces != 0;
}

/* Make calls until none is left to claim; returns how many. */
static int make_calls(Thread *thread)
{
    int made = 0;
    int left = load(&unclaimed);
    while (left > 0) {
        if (__atomic_compare_exchange_n(&unclaimed, &left, left - 1, 0, __ATOMIC_ACQUIRE, __ATOMIC_RELAXED)) {
            make_call(thread, &batch[batch_size - left]);
            made++;
            left = load(&unclaimed);
        }
    }
    if (made > 0 && __atomic_sub_fetch(&unfinished, made, __ATOMIC_ACQ_REL) == 0 && thread != threads) {
        wake(&batch_ended);
    }
    return made;
}

static int has_work(void)
{
    return load(&unclaimed) > 0 || load(&is_stopping);
}

static int is_finished(void)
{
    return load(&unfinished) == 0;
}

/* Poll for `poll_ns`, and then sleep. */
static void await(int (*is_ready)(void), int64_t poll_ns, pthread_cond_t *condition)
{
    int64_t until_ns = time_ns(CLOCK_MONOTONIC) + poll_ns;
    while (time_ns(CLOCK_MONOTONIC) < until_ns) {
        if (is_ready()) {
            return;
        }
    }
    pthread_mutex_lock(&lock);
    while (!is_ready()) {
        pthread_cond_wait(condition, &lock);
    }
    pthread_mutex_unlock(&lock);
}

static void *run_thread(void *thread)
{
#ifdef __linux__
    /* Under this policy, a thread that wakes does not preempt another process, such as a client on this machine. */
    pthread_setschedparam(pthread_self(), SCHED_BATCH, &(struct sched_param){0}); /* a refusal only costs speed */
#endif
    while (!load(&is_stopping)) {
        if (load(&unclaimed) >= CALLS_TO_WAKE) {
            wake(&batch_began); /* each thread wakes the next, so that the main thread pays for only one */
        }
        make_calls(thread);
        await(has_work, AWAIT_BATCH_NS, &batch_began);
    }
    return NULL;
}

/* Linux often wakes a thread on the core of its waker, even if another is idle. There it would run only after the
 * batch. */
static void keep_threads_off_this_core(void)
{
#ifdef __linux__
    int core = sched_getcpu();
    if (core == avoided_core) {
        return;
    }
    avoided_core = core;
    cpu_set_t cores;
    if (core >= 0 && sched_getaffinity(0, sizeof cores, &cores) == 0) {
        if (CPU_COUNT(&cores) > 1) {
            CPU_CLR(core, &cores);
        }
        for (int i = 1; i < thread_count; i++) {
            pthread_setaffinity_np(threads[i].id, sizeof cores, &cores); /* a refusal only costs speed */
        }
    }
#endif
}

static void run_batch(Call *calls, int count)
{
    int64_t began_ns = time_ns(CLOCK_MONOTONIC);
    batch = calls;
    batch_size = count;
    store(&unfinished, count);
    store(&unclaimed, count);
    int offloads = must_offload && thread_count > 1;
    if (count >= CALLS_TO_WAKE || offloads) {
        keep_threads_off_this_core();
        wake(&batch_began);
    }
    int64_t cpu_ns = time_ns(CLOCK_THREAD_CPUTIME_ID);
    int made = offloads ? 0 : make_calls(threads);
    cpu_ns = time_ns(CLOCK_THREAD_CPUTIME_ID) - cpu_ns;
    await(is_finished, AWAIT_CALLS_NS, &batch_ended);
    int64_t alone_ns = made == 0 ? 0 : cpu_ns * count / made;
    saved_ns = alone_ns - (time_ns(CLOCK_MONOTONIC) - began_ns);
}

/* The other threads do not exist in a forked child, and one of them may have held the lock. */
static void forget_threads(void)
{
    thread_count = 1;
    pthread_mutex_init(&lock, NULL);
    pthread_cond_init(&batch_began, NULL);
    pthread_cond_init(&batch_ended, NULL);
}

static void stop_threads(void)
{
    store(&is_stopping, 1);
    pthread_mutex_lock(&lock);
    pthread_cond_broadcast(&batch_began);
    pthread_mutex_unlock(&lock);
    for (; thread_count > 1; thread_count--) {
        pthread_join(threads[thread_count - 1].id, NULL);
    }
    store(&is_stopping, 0);
}

/* Returns 0 or an errno. A buffer is never freed, because it may hold input that has not been taken yet. */
static int provide_buffer(Thread *thread)
{
    if (thread->buffer == NULL) {
        char *buffer = mmap(NULL, BUFFER_BYTES, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANON, -1, 0);
        if (buffer == MAP_FAILED) {
            return errno;
        }
        thread->buffer = buffer;
    }
    return 0;
}

/* Returns 0 or an errno. */
static int start_threads(int count)
{
    sigset_t blocked, before;
    sigfillset(&blocked);
    pthread_sigmask(SIG_SETMASK, &blocked, &before); /* a new thread inherits the mask */
    int error = count > 1 ? provide_buffer(threads) : 0;
    while (error == 0 && thread_count < count) {
        Thread *thread = &threads[thread_count];
        error = provide_buffer(thread);
        if (error == 0) {
            error = pthread_create(&thread->id, NULL, run_thread, thread);
        }
        thread_count += error == 0;
    }
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    return error;
}

static PyObject *raise_errno(int error)
{
    errno = error;
    return PyErr_SetFromErrno(PyExc_OSError);
}

static PyObject *set_threads(PyObject *module, PyObject *args)
{
    int count;
    if (!PyArg_ParseTuple(args, "ip", &count, &must_offload)) {
        return NULL;
    }
    stop_threads();
    avoided_core = -1;
    int error = start_threads(Py_MIN(count, THREADS_MAX));
    return error == 0 ? Py_NewRef(Py_None) : raise_errno(error);
}

static PyObject *count_threads(PyObject *module, PyObject *unused)
{
    return PyLong_FromLong(thread_count);
}

/* Begin a call for each descriptor. Returns their number, or -1 after an exception. */
static int describe_calls(Call *calls, PyObject *descriptors)
{
    if (Py_SIZE(descriptors) > CALLS_MAX) {
        PyErr_SetString(PyExc_ValueError, "too many calls");
        return -1;
    }
    for (Py_ssize_t i = 0; i < Py_SIZE(descriptors); i++) {
        calls[i] = (Call){.descriptor = (int)PyLong_AsLong(PyList_GET_ITEM(descriptors, i))};
    }
    return PyErr_Occurred() ? -1 : (int)Py_SIZE(descriptors);
}

static PyObject *receive_all(PyObject *module, PyObject *args)
{
    PyObject *descriptors;
    Py_ssize_t size;
    if (!PyArg_ParseTuple(args, "O!n", &PyList_Type, &descriptors, &size)) {
        return NULL;
    }
    int error = size <= 0 || size > BUFFER_BYTES ? EINVAL : provide_buffer(threads);
    if (error != 0) {
        return raise_errno(error);
    }
    read_count = describe_calls(reads, descriptors);
    if (read_count < 0) {
        return NULL;
    }
    read_bytes = size;
    for (int i = 0; i < thread_count; i++) {
        threads[i].used = 0;
    }
    run_batch(reads, read_count);
    Py_RETURN_NONE;
}

static PyObject *take_received(PyObject *module, PyObject *number)
{
    long index = PyLong_AsLong(number);
    if (index < 0 || index >= read_count) {
        return PyErr_Format(PyExc_IndexError, "no such read");
    }
    Call *call = &reads[index];
    if (call->result == NOT_MADE) {
        Py_RETURN_NONE;
    }
    return call->result < 0 ? raise_errno((int)-call->result) : PyBytes_FromStringAndSize(call->received, call->result);
}

/* Point a call at `output`, which is bytes or a list of them. Returns 0 after an exception. */
static int describe_output(Call *call, PyObject *output, struct iovec *free_spans)
{
    int is_list = PyList_Check(output);
    Py_ssize_t count = is_list ? Py_SIZE(output) : 1;
    if (count == 0 || count > PIECES_MAX) {
        PyErr_SetString(PyExc_ValueError, "no piece, or too many");
        return 0;
    }
    for (Py_ssize_t i = 0; i < count; i++) {
        char *start;
        Py_ssize_t size;
        if (PyBytes_AsStringAndSize(is_list ? PyList_GET_ITEM(output, i) : output, &start, &size) < 0) {
            return 0;
        }
        free_spans[i] = (struct iovec){.iov_base = start, .iov_len = size};
    }
    call->spans = free_spans;
    call->pieces = (int)count;
    return 1;
}

static PyObject *send_all(PyObject *module, PyObject *args)
{
    PyObject *descriptors, *outputs;
    if (!PyArg_ParseTuple(args, "O!O!", &PyList_Type, &descriptors, &PyList_Type, &outputs)) {
        return NULL;
    }
    int count = describe_calls(writes, descriptors);
    if (count < 0) {
        return NULL;
    }
    struct iovec *free_spans = spans;
    for (int i = 0; i < count; i++) {
        PyObject *output = PyList_GetItem(outputs, i);
        if (output == NULL || !describe_output(&writes[i], output, free_spans)) {
            return NULL;
        }
        free_spans += writes[i].pieces;
    }
    run_batch(writes, count);
    PyObject *results = PyList_New(count);
    for (int i = 0; results != NULL && i < count; i++) {
        PyObject *result = PyLong_FromSsize_t(writes[i].result);
        if (result == NULL || PyList_SetItem(results, i, result) < 0) {
            Py_CLEAR(results);
        }
    }
    return results;
}

static PyObject *last_saved_ns(PyObject *module, PyObject *unused)
{
    return PyLong_FromLongLong(saved_ns);
}

static PyObject *calls_made(PyObject *module, PyObject *number)
{
    long index = PyLong_AsLong(number);
    if (index < 0 || index >= THREADS_MAX) {
        return PyErr_Format(PyExc_IndexError, "no such thread");
    }
    return Py_BuildValue("LL", threads[index].reads, threads[index].writes);
}

static PyObject *reset_counts(PyObject *module, PyObject *unused)
{
    for (int i = 0; i < THREADS_MAX; i++) {
        threads[i].reads = 0;
        threads[i].writes = 0;
    }
    Py_RETURN_NONE;
}

static PyMethodDef functions[] = {
    {"set_threads", set_threads, METH_VARARGS, NULL},
    {"count_threads", count_threads, METH_NOARGS, NULL},
    {"receive_all", receive_all, METH_VARARGS, NULL},
    {"take_received", take_received, METH_O, NULL},
    {"send_all", send_all, METH_VARARGS, NULL},
    {"last_saved_ns", last_saved_ns, METH_NOARGS, NULL},
    {"calls_made", calls_made, METH_O, NULL},
    {"reset_counts", reset_counts, METH_NOARGS, NULL},
    {NULL, NULL, 0, NULL},
};

static PyModuleDef definition = {
    .m_base = PyModuleDef_HEAD_INIT,
    .m_name = "gossamer.server.network.socket_calls",
    .m_size = -1,
    .m_methods = functions,
};

PyMODINIT_FUNC PyInit_socket_calls(void)
{
    int error = pthread_atfork(NULL, NULL, forget_threads);
    return error == 0 ? PyModule_Create(&definition) : raise_errno(error);
}
