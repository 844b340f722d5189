/* The fast path between scripts and the engine: runs scripts, and passes their commands, replies and results.
 *
 * The fallback goes through lupa and works on any Python that has it. The runtime is lupa's either way; this file
 * calls the Lua C API that lupa's shared library exports. lua.py chooses the path; both lead into lua/sandbox.lua.
 *
 * Invariants: anything that may raise a Lua error runs inside a protected call and holds nothing that would leak
 * (the bridge owns replies until they are copied, and the GIL is released first); no Python object enters Lua; no
 * Lua error unwinds through a Python frame.
 */
#define _GNU_SOURCE
#define PY_SSIZE_T_CLEAN
#include <Python.h>
#include <dlfcn.h>
#include <math.h>

#include "lua_api.h"
#include "lua_blocks.h"
#include "lua_buffer.h"
#include "lua_json.h"
#include "lua_msgpack.h"
#include "lua_struct.h"
#include "lua_watch.h"

enum {
    FIRST_KEY = 3,   /* its index in an EVAL or FCALL request */
    NESTED_MAX = 50, /* deeper replies and results are converted in Lua */
    INTERNED_WORDS = 64,
    INTERNED_BYTES_MAX = 40,
    WORDS_KEPT = 16,  /* the capacity of the list that is reused for commands */
    STACK_SLOTS = 10, /* reserved on Lua's stack for each level of nesting */
};

typedef struct {
    PyObject *words; /* the request; keys and arguments start at FIRST_KEY */
    PyObject *result;
    Py_ssize_t keys_count;
    int runner, function, protocol;
} Job;

typedef struct {
    PyObject_HEAD
    PyObject *arguments;                /* the constructor's: they keep `state` and the next four objects alive */
    PyObject *command;                  /* callback: list of bytes -> RESP */
    PyObject *other_command;            /* callback: tuple of any values -> RESP */
    PyObject *double_text;              /* callback: float -> bytes */
    PyObject *error_type;               /* raised for non-script errors (out of memory) */
    PyObject *reply;                    /* the reply being passed to a script */
    PyObject *words;                    /* an empty list with room for WORDS_KEPT words, or NULL */
    Job *job;                           /* the argument of run_job() */
    Blocks *blocks;                     /* they belong to `state` */
    Buffer buffer;                      /* for a script's result, and for the libraries */
    const char *null;                   /* null reply in the caller's protocol */
    PyObject *interned[INTERNED_WORDS]; /* cache of recent command names and keys */
    lua_State *state;                   /* NULL until the bridge is open */
    void **box;                         /* redis.call's pointer to this bridge; cleared when it is freed */
    int table;                          /* registry reference to the table filled by sandbox.lua */
    int run_job;                        /* and to run_job() as a Lua function */
    int may_signal;                     /* the watchdog may install its signal handler */
    int limit_kb;                       /* Lua's memory limit */
    int running;                        /* nesting depth of its scripts; the GIL is held if > 0 */
} Bridge;

static Bridge *opening; /* while bridge_open() runs */
static Bridge *latest;  /* the last to run a script: usually the caller of a command */

/* -- from Lua to the engine ------------------------------------------------------------------------------------- */

/* Raise a Lua error if Lua uses more than `limit_kb` even after a garbage collection. */
static void enforce_memory_limit(lua_State *L, int limit_kb)
{
    if (lua.gc(L, GC_COUNT, 0) <= limit_kb) {
        return;
    }
    lua.gc(L, GC_COLLECT, 0);
    if (lua.gc(L, GC_COUNT, 0) > limit_kb) {
        lua.pushlstring(L, "not enough memory", 17);
        lua.error(L);
    }
}

/* Intern a command name or key, so that repeated calls reuse one object and its cached hash. */
static PyObject *interned_word(Bridge *bridge, const char *text, size_t size)
{
    if (size == 0 || size > INTERNED_BYTES_MAX) {
        return PyBytes_FromStringAndSize(text, (Py_ssize_t)size);
    }
    size_t hash = size * 5 + (unsigned char)text[0] * 3 + (unsigned char)text[size - 1];
    PyObject **slot = &bridge->interned[hash % INTERNED_WORDS];
    PyObject *word = *slot;
    if (word == NULL || (size_t)PyBytes_GET_SIZE(word) != size || memcmp(PyBytes_AS_STRING(word), text, size) != 0) {
        word = PyBytes_FromStringAndSize(text, (Py_ssize_t)size);
        if (word == NULL) {
            return NULL;
        }
        Py_XSETREF(*slot, word);
    }
    return Py_NewRef(word);
}

static int is_whole(double number)
{
    return number > -1e15 && number < 1e15 && number == (double)(long long)number;
}

/* Convert the value at a stack index to Python; None for unsupported types. */
static PyObject *value_at(lua_State *L, int index)
{
    switch (lua.type(L, index)) {
    case TYPE_STRING: {
        size_t size;
        const char *text = lua.tolstring(L, index, &size);
        return PyBytes_FromStringAndSize(text, (Py_ssize_t)size);
    }
    case TYPE_NUMBER: {
        double number = lua.tonumber(L, index);
        if (number >= -0x1p63 && number < 0x1p63 && number == floor(number)) {
            return PyLong_FromLongLong((long long)number);
        }
        return PyFloat_FromDouble(number);
    }
    case TYPE_BOOLEAN:
        return PyBool_FromLong(lua.toboolean(L, index));
    }
    return Py_NewRef(Py_None);
}

static PyObject *values_from(lua_State *L, int first, int count)
{
    PyObject *values = PyTuple_New(count);
    for (int i = 0; values != NULL && i < count; i++) {
        PyObject *value = value_at(L, first + i);
        if (value == NULL) {
            Py_CLEAR(values);
        } else {
            PyTuple_SET_ITEM(values, i, value);
        }
    }
    return values;
}

/* The string or number at a stack index as a word of a command. */
static PyObject *word_at(lua_State *L, Bridge *bridge, int index, int type)
{
    if (type == TYPE_STRING) {
        size_t size;
        const char *text = lua.tolstring(L, index, &size);
        return index <= 2 ? interned_word(bridge, text, size) : PyBytes_FromStringAndSize(text, (Py_ssize_t)size);
    }
    double number = lua.tonumber(L, index);
    if (!is_whole(number)) {
        return PyObject_CallFunction(bridge->double_text, "d", number);
    }
    char buffer[DIGITS_MAX];
    char *digits = digits_of((long long)number, buffer);
    return PyBytes_FromStringAndSize(digits, buffer + DIGITS_MAX - digits);
}

/* A list with room for `count` words: the bridge's spare one if possible. Its size is yet to be set. */
static PyObject *take_word_list(Bridge *bridge, int count)
{
    PyObject *words = bridge->words;
    if (words == NULL || count > WORDS_KEPT) {
        return PyList_New(Py_MAX(count, WORDS_KEPT));
    }
    bridge->words = NULL;
    return words;
}

/* Empty the list and keep it for the next command, unless the engine still refers to it or its capacity differs. */
static void release_word_list(Bridge *bridge, PyObject *words)
{
    if (Py_REFCNT(words) > 1 || ((PyListObject *)words)->allocated != WORDS_KEPT) {
        Py_DECREF(words);
        return;
    }
    while (Py_SIZE(words) > 0) {
        Py_DECREF(PyList_GET_ITEM(words, Py_SIZE(words) - 1));
        Py_SET_SIZE(words, Py_SIZE(words) - 1);
    }
    Py_XSETREF(bridge->words, words);
}

/* Fill the list from the stack, and return its size. It stops at an exception, and at a value that is neither a
 * string nor a number. */
static int fill_word_list(lua_State *L, Bridge *bridge, PyObject *words, int count)
{
    int filled = 0;
    while (filled < count) {
        int type = lua.type(L, filled + 1);
        if (type != TYPE_STRING && type != TYPE_NUMBER) {
            break;
        }
        PyObject *word = word_at(L, bridge, filled + 1, type);
        if (word == NULL) {
            break;
        }
        ((PyListObject *)words)->ob_item[filled] = word;
        filled++;
    }
    Py_SET_SIZE(words, filled);
    return filled;
}

/* Run the command given by the `count` values on the stack, and return its reply. */
static PyObject *run_command(lua_State *L, Bridge *bridge, int count)
{
    PyObject *words = take_word_list(bridge, count);
    if (words == NULL) {
        return NULL;
    }
    PyObject *reply = NULL;
    int filled = fill_word_list(L, bridge, words, count);
    if (filled == count && count > 0) {
        reply = PyObject_CallOneArg(bridge->command, words);
    } else if (!PyErr_Occurred()) {
        PyObject *values = values_from(L, 1, count);
        if (values != NULL) {
            reply = PyObject_CallOneArg(bridge->other_command, values);
            Py_DECREF(values);
        }
    }
    release_word_list(bridge, words);
    return reply;
}

/* Parse the number on the reply line at `*at`, and advance `*at` to the next line. */
static long long read_line_number(const char **at)
{
    const char *text = *at;
    int is_negative = *text == '-';
    unsigned long long number = 0;
    for (text += is_negative; *text != '\r'; text++) {
        number = number * 10 + (unsigned long long)(*text - '0');
    }
    *at = text + 2;
    return (long long)(is_negative ? 0ULL - number : number);
}

/* Push the value of the reply at `at`, and return the start of the next one. Returns NULL, leaving the stack
 * undefined, for a reply that replies.lua must decode. Replies come from the engine, so they are complete. */
static const char *push_value(lua_State *L, const char *at, int depth)
{
    char mark = *at++;
    if (mark == '$') {
        long long size = read_line_number(&at);
        if (size < 0) {
            lua.pushboolean(L, 0);
            return at;
        }
        lua.pushlstring(L, at, (size_t)size);
        return at + size + 2;
    }
    if (mark == ':') {
        lua.pushnumber(L, (double)read_line_number(&at));
        return at;
    }
    if (mark != '*' || depth > NESTED_MAX || !lua.checkstack(L, STACK_SLOTS)) {
        return NULL;
    }
    long long count = read_line_number(&at);
    if (count < 0) {
        lua.pushboolean(L, 0);
        return at;
    }
    if (count > INT_MAX - 1) {
        return NULL;
    }
    lua.createtable(L, (int)count, 0);
    for (int i = 1; i <= (int)count; i++) {
        at = push_value(L, at, depth + 1);
        if (at == NULL) {
            return NULL;
        }
        lua.rawseti(L, -2, i);
    }
    return at;
}

/* Push a reply as scripts see it. */
static void push_reply(lua_State *L, const char *text, size_t size)
{
    int top = lua.gettop(L);
    if (*text == '+' || *text == '-') {
        lua.createtable(L, 0, 2);
        lua.pushlstring(L, text + 1, size - 3);
        lua.setfield(L, -2, *text == '+' ? "ok" : "err");
        if (*text == '-') {
            lua.pushboolean(L, 1);
            lua.setfield(L, -2, "ignore_error_stats_update");
        }
    } else if (push_value(L, text, 0) == NULL) {
        lua.settop(L, top);
        lua.rawgeti(L, SECOND_UPVALUE, DECODE);
        lua.pushlstring(L, text, size);
        lua.pushnumber(L, 1);
        lua.call(L, 2, 1);
    }
}

/* redis.call, which `raises` an error reply, and redis.pcall, which returns it. */
static int call_from_script(lua_State *L, int raises)
{
    static const char bug[] = "-ERR internal error in a command called from script\r\n";
    Bridge *bridge = latest;
    if (bridge == NULL || bridge->state != L || bridge->running == 0) {
        /* The caller is another engine's state, or a coroutine. */
        bridge = *(Bridge **)lua.touserdata(L, FIRST_UPVALUE);
    }
    if (bridge == NULL) {
        return 0;
    }
    enforce_memory_limit(L, bridge->limit_kb);
    int has_gil = bridge->running > 0;
    PyGILState_STATE gil = has_gil ? PyGILState_LOCKED : PyGILState_Ensure();
    PyObject *reply = run_command(L, bridge, lua.gettop(L));
    if (reply == NULL) {
        PyErr_WriteUnraisable(bridge->command);
    } else if (!PyBytes_Check(reply) || PyBytes_GET_SIZE(reply) < 3) {
        Py_CLEAR(reply);
    }
    Py_XSETREF(bridge->reply, reply);
    if (!has_gil) {
        PyGILState_Release(gil);
    }
    const char *text = reply == NULL ? bug : PyBytes_AS_STRING(reply);
    push_reply(L, text, reply == NULL ? sizeof bug - 1 : (size_t)PyBytes_GET_SIZE(reply));
    if (raises && *text == '-') {
        lua.error(L);
    }
    return 1;
}

static int redis_call(lua_State *L)
{
    return call_from_script(L, 1);
}

static int redis_pcall(lua_State *L)
{
    return call_from_script(L, 0);
}

/* -- the result of a script --------------------------------------------------------------------------------------- */

enum {
    LINE_MAX_BYTES = DIGITS_MAX + 3
};

static int add_line(Bridge *bridge, char mark, long long number)
{
    char line[LINE_MAX_BYTES];
    char *end = line + 1 + DIGITS_MAX;
    char *at = digits_of(number, line + 1);
    at--;
    *at = mark;
    memcpy(end, "\r\n", 2);
    return add(&bridge->buffer, at, (size_t)(end + 2 - at));
}

static int add_string(Bridge *bridge, lua_State *L, int index)
{
    size_t size;
    const char *text = lua.tolstring(L, index, &size);
    return add_line(bridge, '$', (long long)size) && add(&bridge->buffer, text, size) &&
           add(&bridge->buffer, "\r\n", 2);
}

/* Append a status reply for a single-field table, whose key and value are on top of the stack. */
static int add_status(Bridge *bridge, lua_State *L)
{
    size_t size;
    if (lua.type(L, -2) != TYPE_STRING || lua.type(L, -1) != TYPE_STRING) {
        return 0;
    }
    const char *name = lua.tolstring(L, -2, &size);
    if (size != 2 || memcmp(name, "ok", 2) != 0) {
        return 0;
    }
    const char *text = lua.tolstring(L, -1, &size);
    if (strcspn(text, "\r\n") != size) {
        return 0;
    }
    if (!add(&bridge->buffer, "+", 1) || !add(&bridge->buffer, text, size) || !add(&bridge->buffer, "\r\n", 2)) {
        return 0;
    }
    lua.settop(L, -2);
    return !lua.next(L, -2);
}

/* Append the reply for the value on top of the stack, if it is plain: strings, numbers, false, true, and arrays of
 * them. Anything else is left to replies.lua. */
static int add_value(Bridge *bridge, lua_State *L, int depth)
{
    switch (lua.type(L, -1)) {
    case TYPE_STRING:
        return add_string(bridge, L, -1);
    case TYPE_NUMBER: {
        double number = lua.tonumber(L, -1);
        return number > -1e15 && number < 1e15 && add_line(bridge, ':', (long long)number);
    }
    case TYPE_BOOLEAN:
        if (lua.toboolean(L, -1)) {
            return add(&bridge->buffer, ":1\r\n", 4);
        }
        return add(&bridge->buffer, bridge->null, strlen(bridge->null));
    case TYPE_TABLE:
        break;
    default:
        return 0;
    }
    if (depth > NESTED_MAX || !lua.checkstack(L, STACK_SLOTS)) {
        return 0;
    }
    size_t count = lua.objlen(L, -1);
    size_t added = 0;
    lua.pushnil(L);
    if (count == 0 && lua.next(L, -2)) {
        return add_status(bridge, L);
    }
    if (!add_line(bridge, '*', (long long)count)) {
        return 0;
    }
    while (count > 0 && lua.next(L, -2)) {
        added++;
        if (lua.type(L, -2) != TYPE_NUMBER || lua.tonumber(L, -2) != (double)added ||
            !add_value(bridge, L, depth + 1)) {
            return 0;
        }
        lua.settop(L, -2);
    }
    return added == count;
}

/* encode(value, protocol): the reply for a plain value of a script that uses RESP2, or nothing. */
static int encode(lua_State *L)
{
    Bridge *bridge = *(Bridge **)lua.touserdata(L, FIRST_UPVALUE);
    if (bridge == NULL) {
        return 0;
    }
    bridge->null = lua.tonumber(L, 2) == 3 ? "_\r\n" : "$-1\r\n";
    bridge->buffer.size = 0;
    lua.settop(L, 1);
    return finish_buffer(L, &bridge->buffer, add_value(bridge, L, 0));
}

/* -- from the engine to Lua ------------------------------------------------------------------------------------- */

static void push_words(lua_State *L, PyObject *words, Py_ssize_t first, Py_ssize_t end)
{
    lua.createtable(L, (int)(end - first), 0);
    for (Py_ssize_t i = first; i < end; i++) {
        PyObject *word = PyList_GET_ITEM(words, i);
        lua.pushlstring(L, PyBytes_AS_STRING(word), (size_t)PyBytes_GET_SIZE(word));
        lua.rawseti(L, -2, (int)(i - first + 1));
    }
}

/* Runs inside lua_pcall, which catches any Lua error. */
static int run_job(lua_State *L)
{
    Job *job = latest->job;
    Py_ssize_t count = PyList_GET_SIZE(job->words);
    Py_ssize_t needed_bytes = 0;
    for (Py_ssize_t i = FIRST_KEY; i < count; i++) {
        needed_bytes += PyBytes_GET_SIZE(PyList_GET_ITEM(job->words, i)) + 64;
    }
    enforce_memory_limit(L, latest->limit_kb - (int)(needed_bytes / 1024));
    lua.rawgeti(L, SECOND_UPVALUE, FUNCTIONS);
    lua.rawgeti(L, SECOND_UPVALUE, job->runner);
    lua.rawgeti(L, 1, job->function);
    lua.pushnumber(L, job->protocol);
    push_words(L, job->words, FIRST_KEY, FIRST_KEY + job->keys_count);
    push_words(L, job->words, FIRST_KEY + job->keys_count, count);
    lua.call(L, 4, ALL_RESULTS);
    int results = lua.gettop(L) - 1;
    job->result = results == 1 ? value_at(L, 2) : values_from(L, 2, results);
    return 0;
}

/* run(runner, function, protocol, keys_count, argv), see lua_bridge.pyi */
static PyObject *bridge_run(Bridge *bridge, PyObject *const *arguments, Py_ssize_t count)
{
    if (count != 5 || !PyList_CheckExact(arguments[4])) {
        PyErr_SetString(PyExc_TypeError, "run() takes four numbers and a list");
        return NULL;
    }
    Job job = {.words = arguments[4]};
    job.runner = (int)PyLong_AsLong(arguments[0]);
    job.function = (int)PyLong_AsLong(arguments[1]);
    job.protocol = (int)PyLong_AsLong(arguments[2]);
    job.keys_count = PyLong_AsSsize_t(arguments[3]);
    if (PyErr_Occurred()) {
        return NULL;
    }
    if (bridge->state == NULL || job.keys_count < 0 || job.keys_count > PyList_GET_SIZE(job.words) - FIRST_KEY) {
        PyErr_SetString(PyExc_ValueError, "the bridge is closed, or there are fewer keys than that");
        return NULL;
    }
    lua_State *L = bridge->state;
    int top = lua.gettop(L);
    Running outer = begin_watch(L, bridge->table, bridge->may_signal);
    latest = bridge;
    bridge->running++;
    bridge->job = &job;
    lua.rawgeti(L, REGISTRY, bridge->run_job);
    int status = lua.pcall(L, 0, 0, 0);
    bridge->running--;
    watch.running = outer;
    if (status != 0) {
        size_t size = 0;
        const char *text = lua.type(L, -1) == TYPE_STRING ? lua.tolstring(L, -1, &size) : "";
        PyObject *message = PyUnicode_DecodeUTF8(text, (Py_ssize_t)size, "replace");
        if (message != NULL) {
            PyErr_SetObject(bridge->error_type, message);
        }
        Py_XDECREF(message);
        Py_CLEAR(job.result);
    }
    lua.settop(L, top);
    Py_CLEAR(bridge->reply);
    return job.result;
}

/* -- creating a bridge -------------------------------------------------------------------------------------------- */

/* Let the process's other threads run during a script. */
static int breathe(lua_State *L)
{
    PyGILState_STATE gil = PyGILState_Ensure();
    PyEval_RestoreThread(PyEval_SaveThread());
    PyGILState_Release(gil);
    return 0;
}

/* Push a closure whose upvalues are the box and the table, which are at the stack indexes 2 and 1. */
static void push_function(lua_State *L, lua_CFunction function)
{
    lua.pushvalue(L, 2);
    lua.pushvalue(L, 1);
    lua.pushcclosure(L, function, 2);
}

static const struct {
    const char *name;
    int (*run)(lua_State *L, Buffer *out);
} codecs[] = {
    {"json_decode", json_decode},       {"json_encode", json_encode}, {"msgpack_pack", msgpack_pack},
    {"msgpack_unpack", msgpack_unpack}, {"struct_pack", struct_pack}, {"struct_unpack", struct_unpack},
};

static int run_codec(lua_State *L)
{
    Bridge *bridge = *(Bridge **)lua.touserdata(L, FIRST_UPVALUE);
    if (bridge == NULL) {
        return 0;
    }
    bridge->buffer.size = 0;
    return codecs[(int)lua.tonumber(L, SECOND_UPVALUE)].run(L, &bridge->buffer);
}

/* Push a table of the libraries' fast paths, by name. */
static void push_codecs(lua_State *L)
{
    lua.createtable(L, 0, 0);
    for (size_t i = 0; i < sizeof codecs / sizeof *codecs; i++) {
        lua.pushvalue(L, 2);
        lua.pushnumber(L, (double)i);
        lua.pushcclosure(L, run_codec, 2);
        lua.setfield(L, -2, codecs[i].name);
    }
}

/* Entry point for package.loadlib: returns the functions for sandbox.lua, the table that it must fill, and the
 * codecs. */
__attribute__((visibility("default"))) int gossamer_lua_bridge(lua_State *L)
{
    Bridge *bridge = opening;
    if (bridge == NULL || bridge->state != NULL) {
        return 0;
    }
    lua.settop(L, 0);
    lua.createtable(L, BOX, 0);
    void **box = lua.newuserdata(L, sizeof(void *));
    *box = bridge;
    lua.pushvalue(L, 2);
    lua.rawseti(L, 1, BOX);
    push_function(L, redis_call);
    push_function(L, redis_pcall);
    push_function(L, encode);
    push_function(L, breathe);
    lua.pushvalue(L, 1);
    push_codecs(L);
    lua.pushvalue(L, 1);
    bridge->table = lua.ref(L, REGISTRY);
    push_function(L, run_job);
    bridge->run_job = lua.ref(L, REGISTRY);
    bridge->blocks = malloc(sizeof(Blocks));
    if (bridge->blocks != NULL) {
        memset(bridge->blocks, 0, offsetof(Blocks, rows));
        bridge->blocks->state = L;
        bridge->blocks->allocate = lua.getallocf(L, &bridge->blocks->owner);
        lua.setallocf(L, allocate_block, bridge->blocks);
    }
    bridge->box = box;
    bridge->state = L;
    return 6;
}

static PyObject *bridge_open(Bridge *bridge, PyObject *opener)
{
    opening = bridge;
    PyObject *made = PyObject_CallNoArgs(opener);
    opening = NULL;
    return made;
}

static PyObject *bridge_block_bytes(Bridge *bridge, PyObject *unused)
{
    return PyLong_FromSize_t(bridge->blocks == NULL ? 0 : bridge->blocks->bytes);
}

static PyObject *bridge_new(PyTypeObject *type, PyObject *arguments, PyObject *named)
{
    Bridge *bridge = (Bridge *)type->tp_alloc(type, 0);
    PyObject *runtime;
    if (bridge == NULL) {
        return NULL;
    }
    bridge->arguments = Py_NewRef(arguments);
    if (!PyArg_ParseTuple(arguments, "OOOOOip", &runtime, &bridge->command, &bridge->other_command,
                          &bridge->double_text, &bridge->error_type, &bridge->limit_kb, &bridge->may_signal)) {
        Py_CLEAR(bridge);
    }
    return (PyObject *)bridge;
}

static void bridge_dealloc(Bridge *bridge)
{
    if (bridge->box != NULL) {
        *bridge->box = NULL;
    }
    if (latest == bridge) {
        latest = NULL;
    }
    for (int i = 0; i < INTERNED_WORDS; i++) {
        Py_CLEAR(bridge->interned[i]);
    }
    Py_CLEAR(bridge->reply);
    Py_CLEAR(bridge->words);
    free(bridge->buffer.text);
    Py_CLEAR(bridge->arguments);
    Py_TYPE(bridge)->tp_free((PyObject *)bridge);
}

static PyMethodDef bridge_methods[] = {
    {"run", (PyCFunction)(void (*)(void))bridge_run, METH_FASTCALL, NULL},
    {"open", (PyCFunction)bridge_open, METH_O, NULL},
    {"block_bytes", (PyCFunction)bridge_block_bytes, METH_NOARGS, NULL},
    {NULL, NULL, 0, NULL},
};

static PyTypeObject bridge_type = {
    .ob_base = {PyObject_HEAD_INIT(NULL) 0},
    .tp_name = "gossamer.engine.scripts.lua_bridge.Bridge",
    .tp_basicsize = sizeof(Bridge),
    .tp_flags = Py_TPFLAGS_DEFAULT,
    .tp_new = bridge_new,
    .tp_dealloc = (destructor)bridge_dealloc,
    .tp_methods = bridge_methods,
    .tp_doc = "Between one runtime and the engine.",
};

static PyObject *find_api(PyObject *module, PyObject *path)
{
    PyObject *encoded;
    if (!PyUnicode_FSConverter(path, &encoded)) {
        return NULL;
    }
    void *library = dlopen(PyBytes_AS_STRING(encoded), RTLD_NOW | RTLD_NOLOAD);
    Py_DECREF(encoded);
    if (library == NULL) {
        Py_RETURN_FALSE;
    }
#define LOOK_UP(result, name, arguments) \
    lua.name = (result(*) arguments)dlsym(library, "lua_" #name); \
    if (lua.name == NULL) { \
        Py_RETURN_FALSE; \
    }
    LUA_FUNCTIONS(LOOK_UP)
    lua.ref = (int (*)(lua_State *, int))dlsym(library, "luaL_ref");
    if (lua.ref == NULL) {
        Py_RETURN_FALSE;
    }
    Py_RETURN_TRUE;
}

static PyMethodDef functions[] = {
    {"find_api", find_api, METH_O, NULL},
    {NULL, NULL, 0, NULL},
};

static struct PyModuleDef definition = {
    PyModuleDef_HEAD_INIT,
    .m_name = "gossamer.engine.scripts.lua_bridge",
    .m_doc = "The quick way between scripts and the engine.",
    .m_size = -1,
    .m_methods = functions,
};

PyMODINIT_FUNC PyInit_lua_bridge(void)
{
    if (PyType_Ready(&bridge_type) < 0) {
        return NULL;
    }
    if (!prepare_watch()) {
        return PyErr_SetFromErrno(PyExc_OSError);
    }
    PyObject *module = PyModule_Create(&definition);
    if (module != NULL && PyModule_AddObjectRef(module, "Bridge", (PyObject *)&bridge_type) < 0) {
        Py_CLEAR(module);
    }
    return module;
}
