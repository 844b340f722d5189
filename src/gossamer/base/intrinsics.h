/* The compiled forms of the functions in intrinsics.py, which defines what they do. C99, POSIX, GCC or Clang.
 *
 * Arguments are borrowed. After setting an exception, a function returns what mypyc expects for its result's type:
 * NULL for an object, CPY_NONE_ERROR for None, BOOL_RESULT_ERROR for bool, CPY_LL_INT_ERROR for i64.
 */
#ifndef GOSSAMER_INTRINSICS_H
#define GOSSAMER_INTRINSICS_H

#include <math.h>
#include <sys/socket.h>
#include <sys/uio.h>

#include "byteswriter_extra_ops.h"

#ifdef __OPTIMIZE__
#define INTRINSIC static inline __attribute__((always_inline))
#else
#define INTRINSIC static inline
#endif
#define BOOL_RESULT_ERROR 2
#define COPIED_MAX_BYTES 65536
#define SHORT_BYTES 32
#define PIECES_MAX 1024        /* IOV_MAX */
#define SMALL_OBJECT_BYTES 512 /* CPython leaves larger ones to malloc */

/* CPython's trashcan defers freeing deeply nested objects by linking their garbage collector headers. mypyc uses it for
 * `acyclic` classes too, which have no such header. Naming no deallocator bypasses it for those. */
#undef CPy_TRASHCAN_BEGIN
#define CPy_TRASHCAN_BEGIN(op, dealloc) Py_TRASHCAN_BEGIN(op, (PyType_IS_GC(Py_TYPE(op)) ? (destructor)dealloc : NULL))

typedef struct {
    char *at;
    int64_t size;
} ByteView;

/* An object of another type has the size -1, so no range is within it. */
INTRINSIC ByteView view_of(PyObject *object)
{
    if (likely(PyBytes_Check(object))) {
        return (ByteView){PyBytes_AS_STRING(object), Py_SIZE(object)};
    }
    if (PyByteArray_CheckExact(object)) {
        return (ByteView){PyByteArray_AS_STRING(object), Py_SIZE(object)};
    }
    if (CPyBytesWriter_Check(object)) {
        return (ByteView){((BytesWriterObject *)object)->buf, ((BytesWriterObject *)object)->len};
    }
    return (ByteView){NULL, -1};
}

/* Raises IndexError unless `length` bytes at `at` are within `size`. */
INTRINSIC int is_outside(int64_t size, int64_t at, int64_t length)
{
    if (likely((at | length) >= 0 && length <= size - at)) { /* the OR is negative if either number is */
        return 0;
    }
    PyErr_SetString(PyExc_IndexError, "range out of bounds");
    return 1;
}

/* A bytes object's cached hash, -1 until it is computed. CPython deprecates the field but has no other access to it. */
#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wdeprecated-declarations"
INTRINSIC Py_hash_t *cached_hash(PyObject *data)
{
    return &((PyBytesObject *)data)->ob_shash;
}
#pragma GCC diagnostic pop

/* Store the lowest `width` bytes of `value`, little-endian. */
INTRINSIC void put_number(char *to, int64_t width, uint64_t value)
{
    if (PY_LITTLE_ENDIAN && __builtin_constant_p(width)) {
        memcpy(to, &value, width);
    } else {
        for (; width > 0; width--) {
            *to++ = (char)value;
            value >>= 8;
        }
    }
}

INTRINSIC PyObject *intrinsic_detached(PyObject *data)
{
    if (Py_SIZE(data) > COPIED_MAX_BYTES) {
        return Py_NewRef(data);
    }
    return PyBytes_FromStringAndSize(PyBytes_AS_STRING(data), Py_SIZE(data));
}

INTRINSIC int64_t intrinsic_load(PyObject *data, int64_t at, int64_t width)
{
    ByteView view = view_of(data);
    uint64_t value = 0;
    if (is_outside(8, 0, width) || is_outside(view.size, at, width)) {
        return CPY_LL_INT_ERROR;
    }
    if (PY_LITTLE_ENDIAN && likely(width > 0 && at + 8 <= view.size)) {
        memcpy(&value, view.at + at, 8);
        return value & (UINT64_MAX >> (64 - 8 * width));
    }
    for (int64_t i = width - 1; i >= 0; i--) {
        value = (value << 8) | (unsigned char)view.at[at + i];
    }
    return value;
}

INTRINSIC PyObject *intrinsic_cut(PyObject *data, int64_t start, int64_t end)
{
    ByteView view = view_of(data);
    if (is_outside(view.size, start, end - start)) {
        return NULL;
    }
    return PyBytes_FromStringAndSize(view.at + start, end - start);
}

INTRINSIC char intrinsic_is_interpreted(void)
{
    return 0;
}

INTRINSIC char intrinsic_same_bytes(PyObject *data, int64_t at, PyObject *other, int64_t other_at, int64_t length)
{
    if (is_outside(Py_SIZE(data), at, length) || is_outside(Py_SIZE(other), other_at, length)) {
        return BOOL_RESULT_ERROR;
    }
    const char *left = PyBytes_AS_STRING(data) + at;
    const char *right = PyBytes_AS_STRING(other) + other_at;
    return length == 0 || (left[length - 1] == right[length - 1] && memcmp(left, right, length) == 0);
}

INTRINSIC int64_t intrinsic_compare_spans(PyObject *data, int64_t at, PyObject *other, int64_t other_at, int64_t length)
{
    if (is_outside(Py_SIZE(data), at, length) || is_outside(Py_SIZE(other), other_at, length)) {
        return CPY_LL_INT_ERROR;
    }
    int order = memcmp(PyBytes_AS_STRING(data) + at, PyBytes_AS_STRING(other) + other_at, length);
    return (order > 0) - (order < 0);
}

INTRINSIC int64_t intrinsic_common_length(PyObject *data, int64_t at, int64_t other_at, int64_t most)
{
    if (is_outside(Py_SIZE(data), at, most) || is_outside(Py_SIZE(data), other_at, most)) {
        return CPY_LL_INT_ERROR;
    }
    const char *left = PyBytes_AS_STRING(data) + at;
    const char *right = PyBytes_AS_STRING(data) + other_at;
    int64_t length = 0;
    for (; PY_LITTLE_ENDIAN && length + 8 <= most; length += 8) {
        uint64_t left_word, right_word;
        memcpy(&left_word, left + length, 8);
        memcpy(&right_word, right + length, 8);
        if (left_word != right_word) {
            return length + __builtin_ctzll(left_word ^ right_word) / 8;
        }
    }
    while (length < most && left[length] == right[length]) {
        length++;
    }
    return length;
}

/* The operators and methods of bytes that buildtools/intrinsics.py replaces, with intrinsic_upper. */
static inline int64_t bytes_order(PyObject *left, PyObject *right)
{
    int order = memcmp(PyBytes_AS_STRING(left), PyBytes_AS_STRING(right), Py_MIN(Py_SIZE(left), Py_SIZE(right)));
    return order != 0 ? order : Py_SIZE(left) - Py_SIZE(right);
}

INTRINSIC char bytes_below(PyObject *left, PyObject *right)
{
    return bytes_order(left, right) < 0;
}
INTRINSIC char bytes_at_most(PyObject *left, PyObject *right)
{
    return bytes_order(left, right) <= 0;
}
INTRINSIC char bytes_above(PyObject *left, PyObject *right)
{
    return bytes_order(left, right) > 0;
}
INTRINSIC char bytes_at_least(PyObject *left, PyObject *right)
{
    return bytes_order(left, right) >= 0;
}

static inline PyObject *bytes_lower(PyObject *word)
{
    const char *text = PyBytes_AS_STRING(word);
    Py_ssize_t at = 0;
    Py_ssize_t size = Py_SIZE(word);
    while (at < size && !Py_ISUPPER(text[at])) {
        at++;
    }
    if (at == size) {
        return Py_NewRef(word);
    }
    PyObject *result = PyBytes_FromStringAndSize(NULL, size);
    if (result == NULL) {
        return NULL;
    }
    for (at = 0; at < size; at++) {
        PyBytes_AS_STRING(result)[at] = Py_TOLOWER(text[at]);
    }
    return result;
}

INTRINSIC int64_t intrinsic_find_byte(PyObject *data, int64_t byte)
{
    const char *found = memchr(PyBytes_AS_STRING(data), (int)byte, Py_SIZE(data));
    return found == NULL ? -1 : found - PyBytes_AS_STRING(data);
}

INTRINSIC int64_t intrinsic_hash_of(PyObject *data)
{
    Py_hash_t known = *cached_hash(data);
    return known != -1 ? known : PyBytes_Type.tp_hash(data);
}

static inline PyObject *intrinsic_upper(PyObject *word)
{
    const char *text = PyBytes_AS_STRING(word);
    Py_ssize_t at = 0;
    Py_ssize_t size = Py_SIZE(word);
    while (at < size && !Py_ISLOWER(text[at])) {
        at++;
    }
    if (at == size) {
        return Py_NewRef(word);
    }
    PyObject *result = PyBytes_FromStringAndSize(NULL, size);
    if (result == NULL) {
        return NULL;
    }
    for (at = 0; at < size; at++) {
        PyBytes_AS_STRING(result)[at] = Py_TOUPPER(text[at]);
    }
    return result;
}

INTRINSIC char intrinsic_write_span(PyObject *out, PyObject *data, int64_t start, int64_t end)
{
    BytesWriterObject *writer = (BytesWriterObject *)out;
    ByteView view = view_of(data);
    if (is_outside(view.size, start, end - start) || !CPyBytesWriter_EnsureSize(writer, end - start)) {
        return CPY_NONE_ERROR;
    }
    /* A copy of a fixed size needs no call. The excess lands in the writer's unused capacity. */
    if (end - start <= SHORT_BYTES && view.size - start >= SHORT_BYTES &&
        writer->capacity - writer->len >= SHORT_BYTES) {
        memcpy(writer->buf + writer->len, view.at + start, SHORT_BYTES);
    } else {
        memcpy(writer->buf + writer->len, view.at + start, end - start);
    }
    writer->len += end - start;
    return CPY_NONE;
}

INTRINSIC char intrinsic_repeat_span(PyObject *out, int64_t distance, int64_t length)
{
    BytesWriterObject *writer = (BytesWriterObject *)out;
    if (is_outside(writer->len, distance - 1, 1) || is_outside(INT32_MAX, 0, length)) {
        return CPY_NONE_ERROR;
    }
    if (!CPyBytesWriter_EnsureSize(writer, length + 16)) {
        return CPY_NONE_ERROR;
    }
    char *to = writer->buf + writer->len;
    writer->len += length;
    if (distance >= 16) {
        /* No copy overlaps its source. The excess of the last one lands in the writer's unused capacity. */
        for (int64_t i = 0; i < length; i += 16) {
            memcpy(to + i, to + i - distance, 16);
        }
    } else {
        for (int64_t i = 0; i < length; i++) {
            to[i] = to[i - distance];
        }
    }
    return CPY_NONE;
}

INTRINSIC PyObject *intrinsic_big_endian_pair(int64_t first, int64_t second)
{
    uint64_t words[2] = {first, second};
    if (PY_LITTLE_ENDIAN) {
        words[0] = __builtin_bswap64(first);
        words[1] = __builtin_bswap64(second);
    }
    return PyBytes_FromStringAndSize((char *)words, sizeof words);
}

INTRINSIC char intrinsic_write_number(PyObject *out, int64_t width, int64_t value)
{
    BytesWriterObject *writer = (BytesWriterObject *)out;
    if (is_outside(8, 0, width) || !CPyBytesWriter_EnsureSize(writer, 8)) {
        return CPY_NONE_ERROR;
    }
    put_number(writer->buf + writer->len, 8, value);
    writer->len += width;
    return CPY_NONE;
}

INTRINSIC char intrinsic_store(PyObject *target, int64_t at, int64_t width, int64_t value)
{
    if (is_outside(8, 0, width) || is_outside(Py_SIZE(target), at, width)) {
        return CPY_NONE_ERROR;
    }
    put_number(PyByteArray_AS_STRING(target) + at, width, value);
    return CPY_NONE;
}

INTRINSIC char intrinsic_copy_span(PyObject *target, int64_t at, PyObject *data, int64_t start, int64_t end)
{
    ByteView view = view_of(data);
    if (is_outside(view.size, start, end - start) || is_outside(Py_SIZE(target), at, end - start)) {
        return CPY_NONE_ERROR;
    }
    memmove(PyByteArray_AS_STRING(target) + at, view.at + start, end - start);
    return CPY_NONE;
}

INTRINSIC char intrinsic_resize(PyObject *target, int64_t size)
{
    if (is_outside(PY_SSIZE_T_MAX, 0, size) || PyByteArray_Resize(target, size) < 0) {
        return CPY_NONE_ERROR;
    }
    return CPY_NONE;
}

/* Allocate uninitialized bytes with malloc. Short ones use a subclass that differs only in how it is freed. */
static inline PyObject *new_in_heap(Py_ssize_t size)
{
    static PyTypeObject type = {
        .ob_base = {PyObject_HEAD_INIT(NULL) 0},
        .tp_name = "gossamer.heap_bytes",
        .tp_free = PyMem_RawFree,
        .tp_base = &PyBytes_Type,
        .tp_flags = Py_TPFLAGS_DISALLOW_INSTANTIATION,
    };
    Py_ssize_t object_bytes = offsetof(PyBytesObject, ob_sval) + size + 1;
    if (size == 0 || object_bytes > SMALL_OBJECT_BYTES) {
        return PyBytes_FromStringAndSize(NULL, size);
    }
    if (unlikely(!(type.tp_flags & Py_TPFLAGS_READY)) && PyType_Ready(&type) < 0) {
        return NULL;
    }
    PyBytesObject *result = PyMem_RawMalloc(object_bytes);
    if (result == NULL) {
        return PyErr_NoMemory();
    }
    *cached_hash((PyObject *)result) = -1;
    result->ob_sval[size] = 0;
    return (PyObject *)PyObject_InitVar((PyVarObject *)result, &type, size);
}

INTRINSIC PyObject *intrinsic_heap_copy(PyObject *data)
{
    PyObject *result = new_in_heap(Py_SIZE(data));
    if (result != NULL) {
        memcpy(PyBytes_AS_STRING(result), PyBytes_AS_STRING(data), Py_SIZE(data));
    }
    return result;
}

INTRINSIC int64_t intrinsic_address_of(PyObject *data)
{
    return (intptr_t)view_of(data).at;
}

/* New bytes in which `piece` replaces the range from `start` to `end`. */
static inline PyObject *join_around(ByteView view, int64_t start, int64_t end, ByteView piece, int in_heap)
{
    if (is_outside(view.size, start, end - start) || is_outside(piece.size, 0, 0)) {
        return NULL;
    }
    Py_ssize_t size = view.size - (end - start) + piece.size;
    PyObject *result = in_heap ? new_in_heap(size) : PyBytes_FromStringAndSize(NULL, size);
    if (result == NULL) {
        return NULL;
    }
    memcpy(PyBytes_AS_STRING(result), view.at, start);
    memcpy(PyBytes_AS_STRING(result) + start, piece.at, piece.size);
    memcpy(PyBytes_AS_STRING(result) + start + piece.size, view.at + end, view.size - end);
    return result;
}

INTRINSIC PyObject *intrinsic_spliced(PyObject *data, int64_t start, int64_t end, PyObject *piece, int64_t width,
                                      int64_t head)
{
    if (is_outside(Py_MIN(start, 8), 0, width)) {
        return NULL;
    }
    PyObject *result = join_around(view_of(data), start, end, view_of(piece), 0);
    if (result != NULL) {
        put_number(PyBytes_AS_STRING(result), width, head);
    }
    return result;
}

INTRINSIC char splice_view(PyObject *items, int64_t index, int64_t start, int64_t end, ByteView piece)
{
    if (is_outside(Py_SIZE(items), index, 1)) {
        return CPY_NONE_ERROR;
    }
    PyObject *item = PyList_GET_ITEM(items, index);
    if (piece.size == end - start && Py_REFCNT(item) == 1 && PyBytes_Check(item)) {
        if (is_outside(Py_SIZE(item), start, piece.size)) {
            return CPY_NONE_ERROR;
        }
        memmove(PyBytes_AS_STRING(item) + start, piece.at, piece.size);
        *cached_hash(item) = -1;
        return CPY_NONE;
    }
    PyObject *spliced = join_around(view_of(item), start, end, piece, 1);
    if (spliced == NULL || PyList_SetItem(items, index, spliced) < 0) {
        return CPY_NONE_ERROR;
    }
    return CPY_NONE;
}

INTRINSIC char intrinsic_splice_item(PyObject *items, int64_t index, int64_t start, int64_t end, PyObject *piece)
{
    return splice_view(items, index, start, end, view_of(piece));
}

INTRINSIC char intrinsic_store_in_item(PyObject *items, int64_t index, int64_t at, int64_t width, int64_t value)
{
    char number[8];
    put_number(number, 8, value);
    if (is_outside(8, 0, width)) {
        return CPY_NONE_ERROR;
    }
    return splice_view(items, index, at, at + width, (ByteView){number, width});
}

INTRINSIC PyObject *intrinsic_list_with_room(int64_t count)
{
    PyObject *list = PyList_New(count);
    if (list != NULL) {
        Py_SET_SIZE(list, 0);
    }
    return list;
}

INTRINSIC char intrinsic_push(PyObject *items, PyObject *item)
{
    Py_ssize_t size = Py_SIZE(items);
    if (unlikely(size >= ((PyListObject *)items)->allocated)) {
        return PyList_Append(items, item) < 0 ? CPY_NONE_ERROR : CPY_NONE;
    }
    Py_SET_SIZE(items, size + 1);
    PyList_SET_ITEM(items, size, Py_NewRef(item));
    return CPY_NONE;
}

INTRINSIC int64_t intrinsic_truncated(double value)
{
    if (likely(value >= -0x1p63 && value < 0x1p63)) {
        return (int64_t)value;
    }
    PyErr_SetString(PyExc_OverflowError, "float out of the range of i64");
    return CPY_LL_INT_ERROR;
}

INTRINSIC double intrinsic_arcsine(double value)
{
    return asin(value);
}

typedef union {
    double value;
    int64_t bits;
} DoubleBits;

INTRINSIC int64_t intrinsic_double_bits(double value)
{
    return (DoubleBits){.value = value}.bits;
}

INTRINSIC double intrinsic_double_of_bits(int64_t bits)
{
    return (DoubleBits){.bits = bits}.value;
}

/* A prefetch never faults, whatever its address. */
INTRINSIC void prefetch_lines(uintptr_t at, int64_t size)
{
    for (uintptr_t line = at & ~(uintptr_t)63; line < at + size; line += 64) {
        __builtin_prefetch((void *)line);
        __asm__ volatile(""); /* or the compiler may drop the loop as having no effect */
    }
}

INTRINSIC char intrinsic_prefetch_object(PyObject *held, int64_t size)
{
    prefetch_lines((uintptr_t)held, size);
    return CPY_NONE;
}

INTRINSIC char intrinsic_prefetch_slot(PyObject *items, int64_t index)
{
    prefetch_lines((uintptr_t)((PyListObject *)items)->ob_item + index * sizeof(PyObject *), 1);
    return CPY_NONE;
}

INTRINSIC char intrinsic_prefetch_item(PyObject *items, int64_t index, int64_t size)
{
    if (index >= 0 && index < Py_SIZE(items)) {
        prefetch_lines((uintptr_t)PyList_GET_ITEM(items, index), size);
    }
    return CPY_NONE;
}

INTRINSIC char intrinsic_prefetch_end(PyObject *data, int64_t size)
{
    prefetch_lines((uintptr_t)PyByteArray_AS_STRING(data) + Py_SIZE(data), size);
    return CPY_NONE;
}

INTRINSIC char intrinsic_prefetch_span(PyObject *data, int64_t start, int64_t end)
{
    ByteView view = view_of(data);
    if (start >= 0 && start < end) {
        prefetch_lines((uintptr_t)view.at + start, Py_MIN(end, view.size) - start);
    }
    return CPY_NONE;
}

/* The socket is non-blocking, so the GIL stays held. */
static inline PyObject *intrinsic_receive(PyObject *sock, int64_t descriptor, int64_t size)
{
    static CPyThreadLocal char buffer[COPIED_MAX_BYTES];
    if (descriptor < 0 || size < 0 || size > COPIED_MAX_BYTES) {
        return PyObject_CallMethod(sock, "recv", "L", (long long)size);
    }
    ssize_t received = recv(descriptor, buffer, size, 0);
    return received < 0 ? PyErr_SetFromErrno(PyExc_OSError) : PyBytes_FromStringAndSize(buffer, received);
}

static inline int64_t intrinsic_transmit(PyObject *sock, int64_t descriptor, PyObject *data)
{
    ByteView view = view_of(data);
    if (is_outside(view.size, 0, 0)) {
        return CPY_LL_INT_ERROR;
    }
    if (descriptor < 0) {
        PyObject *result = PyObject_CallMethod(sock, "send", "N", PyBytes_FromStringAndSize(view.at, view.size));
        int64_t taken = result == NULL ? -1 : PyLong_AsLongLong(result);
        Py_XDECREF(result);
        return taken < 0 ? CPY_LL_INT_ERROR : taken;
    }
    ssize_t sent = send(descriptor, view.at, Py_MIN(view.size, INT_MAX), 0);
    if (sent < 0) {
        PyErr_SetFromErrno(PyExc_OSError);
        return CPY_LL_INT_ERROR;
    }
    return sent;
}

static inline int64_t intrinsic_transmit_pieces(PyObject *sock, int64_t descriptor, PyObject *pieces)
{
    struct iovec spans[PIECES_MAX];
    int count = (int)Py_MIN(Py_SIZE(pieces), PIECES_MAX);
    for (int i = 0; i < count; i++) {
        ByteView view = view_of(PyList_GET_ITEM(pieces, i));
        if (is_outside(view.size, 0, 0)) {
            return CPY_LL_INT_ERROR;
        }
        spans[i] = (struct iovec){.iov_base = view.at, .iov_len = view.size};
    }
    struct msghdr message = {.msg_iov = spans, .msg_iovlen = count};
    ssize_t sent = sendmsg(descriptor, &message, 0);
    if (sent < 0) {
        PyErr_SetFromErrno(PyExc_OSError);
        return CPY_LL_INT_ERROR;
    }
    return sent;
}

static inline char intrinsic_echo(PyObject *sock, int64_t descriptor)
{
    char buffer[64];
    ssize_t size;
    (void)sock;
    Py_BEGIN_ALLOW_THREADS
    do {
        size = recv(descriptor, buffer, sizeof buffer, 0);
        if (size > 0) {
            size = send(descriptor, buffer, size, 0);
        }
    } while (size > 0 || (size < 0 && errno == EINTR));
    Py_END_ALLOW_THREADS
    return CPY_NONE;
}

#endif
