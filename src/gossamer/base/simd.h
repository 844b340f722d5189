/* The compiled forms of the functions in simd.py, which defines what they do. Include it after intrinsics.h.
 *
 * Each kernel has a portable body, in plain loops and in the 16-byte vectors that GCC and Clang map to SSE2 or NEON.
 * On x86-64 a wider body is chosen at run time. No kernel needs aligned data or reads outside its range.
 */
#ifndef GOSSAMER_SIMD_H
#define GOSSAMER_SIMD_H

enum {
    SIMD_PORTABLE,
    SIMD_POPCNT,
    SIMD_AVX2,
    SIMD_AVX512
};

#ifndef SIMD_LEVEL_MAX /* tests lower it */
#define SIMD_LEVEL_MAX SIMD_AVX512
#endif

/* A function's target is ANY_PROCESSOR, POPCNT, AVX2 or AVX512. BEST(name) is the widest body that can run here. */
#define ANY_PROCESSOR
#ifdef __x86_64__
#include <immintrin.h>
#define POPCNT __attribute__((target("popcnt")))
#define AVX2 __attribute__((target("avx2,popcnt")))
#define AVX512 __attribute__((target("avx512f,avx512vpopcntdq,popcnt")))
#define BEST(name) (simd_level() >= SIMD_AVX2 ? name##_avx2 : name##_portable)
#define LOAD_256(at) _mm256_loadu_si256((const __m256i *)(at))

static inline int simd_level(void)
{
    int level;
    if (!__builtin_cpu_supports("popcnt")) {
        level = SIMD_PORTABLE;
    } else if (!__builtin_cpu_supports("avx2")) {
        level = SIMD_POPCNT;
    } else if (!__builtin_cpu_supports("avx512vpopcntdq")) {
        level = SIMD_AVX2;
    } else {
        level = SIMD_AVX512;
    }
    return Py_MIN(level, SIMD_LEVEL_MAX);
}

AVX2 static inline __m256i sums_of_bytes(__m256i bytes)
{
    return _mm256_sad_epu8(bytes, _mm256_setzero_si256());
}

AVX2 static inline int64_t sum_of_words(__m256i words)
{
    __m128i half = _mm_add_epi64(_mm256_castsi256_si128(words), _mm256_extracti128_si256(words, 1));
    return _mm_cvtsi128_si64(half) + _mm_extract_epi64(half, 1);
}
#else
#define BEST(name) name##_portable
static inline int simd_level(void)
{
    return SIMD_PORTABLE;
}
#endif

typedef uint8_t Bytes16 __attribute__((vector_size(16)));

/* Raises IndexError if the arguments are invalid. */
INTRINSIC int is_refused(int is_invalid)
{
    return is_outside(0, 0, is_invalid);
}

INTRINSIC uint64_t word_at(const uint8_t *at)
{
    uint64_t word;
    memcpy(&word, at, 8);
    return word;
}

/* -- counting bits ---------------------------------------------------------------------------------------------- */

INTRINSIC int64_t count_set_bits_portable(const uint8_t *data, int64_t size)
{
    int64_t total = 0;
    int64_t i = 0;
    for (; i + 32 <= size; i += 32) {
        for (int k = 0; k < 32; k += 8) {
            total += __builtin_popcountll(word_at(data + i + k));
        }
    }
    for (; i + 8 <= size; i += 8) {
        total += __builtin_popcountll(word_at(data + i));
    }
    for (; i < size; i++) {
        total += __builtin_popcount(data[i]);
    }
    return total;
}

#ifdef __x86_64__
POPCNT static inline int64_t count_set_bits_popcnt(const uint8_t *data, int64_t size)
{
    return count_set_bits_portable(data, size);
}

/* Each half of a byte selects its count from a table. */
AVX2 static inline int64_t count_set_bits_avx2(const uint8_t *data, int64_t size)
{
    const __m256i table = _mm256_broadcastsi128_si256(_mm_setr_epi8(0, 1, 1, 2, 1, 2, 2, 3, 1, 2, 2, 3, 2, 3, 3, 4));
    const __m256i half = _mm256_set1_epi8(15);
    __m256i total = _mm256_setzero_si256();
    int64_t i = 0;
    for (; i + 256 <= size; i += 256) {
        __m256i counts = _mm256_setzero_si256();
        for (int k = 0; k < 256; k += 32) {
            __m256i bytes = LOAD_256(data + i + k);
            counts = _mm256_add_epi8(counts, _mm256_shuffle_epi8(table, bytes & half));
            counts = _mm256_add_epi8(counts, _mm256_shuffle_epi8(table, _mm256_srli_epi16(bytes, 4) & half));
        }
        total += sums_of_bytes(counts);
    }
    return sum_of_words(total) + count_set_bits_popcnt(data + i, size - i);
}

AVX512 static inline int64_t count_set_bits_avx512(const uint8_t *data, int64_t size)
{
    /* Start at a cache line, because a load across two lines costs twice as much. */
    int64_t head = Py_MIN((int64_t)(-(uintptr_t)data & 63), size);
    int64_t i = head;
    __m512i total = _mm512_setzero_si512();
    for (; i + 256 <= size; i += 256) {
        for (int k = 0; k < 256; k += 64) {
            total += _mm512_popcnt_epi64(_mm512_loadu_si512(data + i + k));
        }
    }
    int64_t words[8];
    int64_t sum = count_set_bits_popcnt(data, head) + count_set_bits_popcnt(data + i, size - i);
    memcpy(words, &total, sizeof words);
    for (int k = 0; k < 8; k++) {
        sum += words[k];
    }
    return sum;
}
#endif

static inline int64_t intrinsic_count_set_bits(PyObject *data, int64_t start, int64_t end)
{
    ByteView view = view_of(data);
    if (is_outside(view.size, start, end - start)) {
        return CPY_LL_INT_ERROR;
    }
    const uint8_t *at = (uint8_t *)view.at + start;
#ifdef __x86_64__
    switch (simd_level()) {
    case SIMD_AVX512:
        return count_set_bits_avx512(at, end - start);
    case SIMD_AVX2:
        return count_set_bits_avx2(at, end - start);
    case SIMD_POPCNT:
        return count_set_bits_popcnt(at, end - start);
    }
#endif
    return count_set_bits_portable(at, end - start);
}

/* -- skipping equal bytes --------------------------------------------------------------------------------------- */

static inline int64_t skip_bytes_portable(const uint8_t *data, int64_t size, uint8_t byte)
{
    uint64_t word = byte * UINT64_C(0x0101010101010101);
    int64_t i = 0;
    for (; i + 64 <= size; i += 64) {
        uint64_t differing = 0;
        for (int k = 0; k < 64; k += 8) {
            differing |= word_at(data + i + k) ^ word;
        }
        if (differing) {
            break;
        }
    }
    while (i + 8 <= size && word_at(data + i) == word) {
        i += 8;
    }
    while (i < size && data[i] == byte) {
        i++;
    }
    return i;
}

#ifdef __x86_64__
AVX2 static inline int64_t skip_bytes_avx2(const uint8_t *data, int64_t size, uint8_t byte)
{
    const __m256i bytes = _mm256_set1_epi8((char)byte);
    int64_t i = 0;
    for (;;) {
        if (i + 32 > size) {
            return i + skip_bytes_portable(data + i, size - i, byte);
        }
        uint32_t others = ~(uint32_t)_mm256_movemask_epi8(_mm256_cmpeq_epi8(LOAD_256(data + i), bytes));
        if (others) {
            return i + __builtin_ctz(others);
        }
        i += 32 - ((uintptr_t)(data + i) & 31); /* to the next aligned address */
        for (; i + 128 <= size; i += 128) {
            __m256i differing = _mm256_setzero_si256();
            for (int k = 0; k < 128; k += 32) {
                differing |= LOAD_256(data + i + k) ^ bytes;
            }
            if (!_mm256_testz_si256(differing, differing)) {
                break;
            }
        }
    }
}
#endif

static inline int64_t intrinsic_skip_bytes(PyObject *data, int64_t start, int64_t end, int64_t byte)
{
    ByteView view = view_of(data);
    if (is_outside(view.size, start, end - start) || is_outside(256, byte, 1)) {
        return CPY_LL_INT_ERROR;
    }
    return start + BEST(skip_bytes)((uint8_t *)view.at + start, end - start, (uint8_t)byte);
}

/* -- bitwise operations ----------------------------------------------------------------------------------------- */

enum {
    BITS_AND,
    BITS_OR,
    BITS_XOR,
    BITS_NOT,
    BITS_DIFF,
    BITS_DIFF1,
    BITS_ANDOR,
    BITS_ONE,
    BITS_OPERATIONS
};
#define BITS_BLOCK 4096 /* the part of a result that stays in the cache while all sources are applied to it */

/* Store `expression` of `a` (from `left`) and `b` (from `right`) in `out`, for as long as a whole Vector remains. */
#define EACH_VECTOR(Vector, expression) \
    for (; i + (int64_t)sizeof(Vector) <= size; i += sizeof(Vector)) { \
        Vector a, b; \
        memcpy(&a, left + i, sizeof a); \
        memcpy(&b, right + i, sizeof b); \
        a = expression; \
        memcpy(out + i, &a, sizeof a); \
    }
#define VECTORS_THEN_BYTES(Vector, expression) EACH_VECTOR(Vector, expression) EACH_VECTOR(uint8_t, expression)

/* One of the first five operations on two ranges. `out` may be one of them. */
#define DEFINE_APPLY_BITS(name, Vector, target) \
    target static inline void name(int64_t operation, uint8_t *out, const uint8_t *left, const uint8_t *right, \
                                   int64_t size) \
    { \
        int64_t i = 0; \
        switch (operation) { \
        case BITS_AND: \
            VECTORS_THEN_BYTES(Vector, a & b); \
            break; \
        case BITS_OR: \
            VECTORS_THEN_BYTES(Vector, a | b); \
            break; \
        case BITS_XOR: \
            VECTORS_THEN_BYTES(Vector, a ^ b); \
            break; \
        case BITS_NOT: \
            VECTORS_THEN_BYTES(Vector, ~a); \
            break; \
        case BITS_DIFF: \
            VECTORS_THEN_BYTES(Vector, a & ~b); \
            break; \
        } \
    }

DEFINE_APPLY_BITS(apply_bits_portable, Bytes16, ANY_PROCESSOR)
#ifdef __x86_64__
DEFINE_APPLY_BITS(apply_bits_avx2, __m256i, AVX2)
#endif

/* A block of a source; where the source ends early, a copy in `padded` with zeros after it. */
static inline const uint8_t *block_of(PyObject *sources, int64_t index, int64_t at, int64_t size, uint8_t *padded)
{
    static const uint8_t zeros[BITS_BLOCK];
    ByteView view = view_of(PyList_GET_ITEM(sources, index));
    if (at + size <= view.size) {
        return (uint8_t *)view.at + at;
    }
    if (at >= view.size) {
        return zeros;
    }
    memcpy(padded, view.at + at, view.size - at);
    memset(padded + (view.size - at), 0, size - (view.size - at));
    return padded;
}

/* DIFF1 and ANDOR compare the first source with the union of the others. ONE is the union of all sources,
 * without the bits that are set in several. */
static inline void combine_block(int64_t operation, PyObject *sources, int64_t at, int64_t size, uint8_t *out)
{
    void (*apply)(int64_t, uint8_t *, const uint8_t *, const uint8_t *, int64_t) = BEST(apply_bits);
    uint8_t padded[BITS_BLOCK], repeated[BITS_BLOCK], both[BITS_BLOCK];
    int first_is_apart = operation == BITS_DIFF1 || operation == BITS_ANDOR;
    int64_t step = (first_is_apart || operation == BITS_ONE) ? BITS_OR : operation;
    const uint8_t *result = block_of(sources, first_is_apart, at, size, out);
    if (operation == BITS_ONE) {
        memset(repeated, 0, size);
    }
    for (int64_t i = first_is_apart + 1; i < Py_SIZE(sources); i++) {
        const uint8_t *source = block_of(sources, i, at, size, padded);
        if (operation == BITS_ONE) {
            apply(BITS_AND, both, result, source, size);
            apply(BITS_OR, repeated, repeated, both, size);
        }
        apply(step, out, result, source, size);
        result = out;
    }
    if (first_is_apart) {
        const uint8_t *first = block_of(sources, 0, at, size, padded);
        apply(operation == BITS_ANDOR ? BITS_AND : BITS_DIFF, out, result, first, size);
    } else if (operation == BITS_ONE) {
        apply(BITS_DIFF, out, result, repeated, size);
    } else if (operation == BITS_NOT) {
        apply(BITS_NOT, out, result, result, size);
    } else if (result != out) {
        memcpy(out, result, size);
    }
}

static inline PyObject *intrinsic_combine_bits(int64_t operation, PyObject *sources)
{
    int64_t count = Py_SIZE(sources);
    int64_t size = 0;
    if (is_outside(BITS_OPERATIONS, operation, 1)) {
        return NULL;
    }
    int64_t fewest_sources = (operation == BITS_DIFF1 || operation == BITS_ANDOR) ? 2 : 1;
    if (is_outside(count, fewest_sources - 1, 1)) {
        return NULL;
    }
    if (is_refused(operation == BITS_NOT && count > 1)) {
        return NULL;
    }
    for (int64_t i = 0; i < count; i++) {
        ByteView view = view_of(PyList_GET_ITEM(sources, i));
        if (is_outside(view.size, 0, 0)) {
            return NULL;
        }
        size = Py_MAX(size, view.size);
    }
    PyObject *result = PyBytes_FromStringAndSize(NULL, size);
    if (result == NULL) {
        return NULL;
    }
    int64_t at = 0;
    while (at < size) {
        uint8_t *out = (uint8_t *)PyBytes_AS_STRING(result) + at;
        /* The first block is shorter, so that the later ones start a cache line. */
        int64_t length = Py_MIN(size - at, BITS_BLOCK - (int64_t)((uintptr_t)out & 63));
        combine_block(operation, sources, at, length, out);
        at += length;
    }
    return result;
}

/* -- registers of six bits -------------------------------------------------------------------------------------- */

static inline void raise_registers_portable(uint8_t *restrict registers, const uint8_t *restrict packed, int64_t count)
{
    for (int64_t i = 0; i < count / 4; i++) {
        uint8_t low = packed[3 * i];
        uint8_t middle = packed[3 * i + 1];
        uint8_t high = packed[3 * i + 2];
        uint8_t four[4] = {low & 63, (low >> 6 | middle << 2) & 63, (middle >> 4 | high << 4) & 63, high >> 2};
        for (int k = 0; k < 4; k++) {
            registers[4 * i + k] = Py_MAX(registers[4 * i + k], four[k]);
        }
    }
}

static inline void pack_registers_portable(uint8_t *restrict packed, const uint8_t *restrict registers, int64_t count)
{
    for (int64_t i = 0; i < count / 4; i++) {
        const uint8_t *four = registers + 4 * i;
        packed[3 * i] = (four[0] & 63) | four[1] << 6;
        packed[3 * i + 1] = (four[1] & 63) >> 2 | four[2] << 4;
        packed[3 * i + 2] = (four[2] & 63) >> 4 | four[3] << 2;
    }
}

/* Registers have few distinct values, so comparing all of them with each value beats a counter for each value. These
 * functions count four values from `value` on. A lane of one byte counts for at most 255 vectors. */
static inline void count_four_portable(const uint8_t *registers, int64_t count, uint8_t value, int64_t *counts)
{
    int64_t i = 0;
    while (i + 16 <= count) {
        Bytes16 lanes[4] = {{0}};
        int64_t end = Py_MIN(count, i + 255 * 16);
        for (; i + 16 <= end; i += 16) {
            Bytes16 bytes;
            memcpy(&bytes, registers + i, 16);
            for (int k = 0; k < 4; k++) {
                lanes[k] -= (Bytes16)(bytes == (uint8_t)(value + k));
            }
        }
        for (int k = 0; k < 4; k++) {
            for (int lane = 0; lane < 16; lane++) {
                counts[k] += lanes[k][lane];
            }
        }
    }
    for (; i < count; i++) {
        if ((uint8_t)(registers[i] - value) < 4) {
            counts[registers[i] - value]++;
        }
    }
}

#ifdef __x86_64__
AVX2 static inline void raise_registers_avx2(uint8_t *registers, const uint8_t *packed, int64_t count)
{
    const __m256i spread = _mm256_setr_epi8(0, 1, 2, -1, 3, 4, 5, -1, 6, 7, 8, -1, 9, 10, 11, -1, 4, 5, 6, -1, 7, 8, 9,
                                            -1, 10, 11, 12, -1, 13, 14, 15, -1);
    while (count >= 32) {
        /* Give each three bytes a 32-bit lane, then each 12 bits a 16-bit lane, then each register a byte. */
        __m128i low = _mm_loadu_si128((const __m128i *)packed);
        __m128i high = _mm_loadu_si128((const __m128i *)(packed + 8));
        __m256i fours = _mm256_shuffle_epi8(_mm256_inserti128_si256(_mm256_castsi128_si256(low), high, 1), spread);
        __m256i pairs =
            (fours & _mm256_set1_epi32(0xFFF)) | (_mm256_slli_epi32(fours, 4) & _mm256_set1_epi32(0xFFF0000));
        __m256i singles = (pairs & _mm256_set1_epi16(0x3F)) | (_mm256_slli_epi16(pairs, 2) & _mm256_set1_epi16(0x3F00));
        _mm256_storeu_si256((__m256i *)registers, _mm256_max_epu8(singles, LOAD_256(registers)));
        count -= 32;
        registers += 32;
        packed += 24;
    }
    raise_registers_portable(registers, packed, count);
}

/* Each store writes eight bytes too many, which the next one replaces. */
AVX2 static inline void pack_registers_avx2(uint8_t *packed, const uint8_t *registers, int64_t count)
{
    const __m256i gather =
        _mm256_broadcastsi128_si256(_mm_setr_epi8(0, 1, 2, 4, 5, 6, 8, 9, 10, 12, 13, 14, 0, 0, 0, 0));
    while (count >= 64) {
        /* Multiplying and adding joins two registers into 12 bits, then two such pairs into three bytes. */
        __m256i singles = LOAD_256(registers) & _mm256_set1_epi8(63);
        __m256i pairs = _mm256_maddubs_epi16(singles, _mm256_set1_epi16(0x4001));
        __m256i fours = _mm256_madd_epi16(pairs, _mm256_set1_epi32(0x10000001));
        __m256i halves = _mm256_shuffle_epi8(fours, gather);
        __m256i joined = _mm256_permutevar8x32_epi32(halves, _mm256_setr_epi32(0, 1, 2, 4, 5, 6, 0, 0));
        _mm256_storeu_si256((__m256i *)packed, joined);
        count -= 32;
        registers += 32;
        packed += 24;
    }
    pack_registers_portable(packed, registers, count);
}

AVX2 static inline void count_four_avx2(const uint8_t *registers, int64_t count, uint8_t value, int64_t *counts)
{
    int64_t i = 0;
    while (i + 32 <= count) {
        __m256i lanes[4] = {{0}};
        int64_t end = Py_MIN(count, i + 255 * 32);
        for (; i + 32 <= end; i += 32) {
            __m256i bytes = LOAD_256(registers + i);
            for (int k = 0; k < 4; k++) {
                lanes[k] = _mm256_sub_epi8(lanes[k], _mm256_cmpeq_epi8(bytes, _mm256_set1_epi8((char)(value + k))));
            }
        }
        for (int k = 0; k < 4; k++) {
            counts[k] += sum_of_words(sums_of_bytes(lanes[k]));
        }
    }
    count_four_portable(registers + i, count - i, value, counts);
}
#endif

static inline char intrinsic_raise_registers(PyObject *registers, PyObject *data, int64_t at)
{
    ByteView view = view_of(data);
    int64_t count = Py_SIZE(registers);
    if (is_refused(count % 4 != 0 || data == registers) || is_outside(view.size, at, count / 4 * 3)) {
        return CPY_NONE_ERROR;
    }
    BEST(raise_registers)((uint8_t *)PyByteArray_AS_STRING(registers), (uint8_t *)view.at + at, count);
    return CPY_NONE;
}

static inline PyObject *intrinsic_pack_registers(PyObject *head, PyObject *registers)
{
    ByteView view = view_of(registers);
    if (is_outside(view.size, 0, 0) || is_refused(view.size % 4 != 0)) {
        return NULL;
    }
    PyObject *result = PyBytes_FromStringAndSize(NULL, Py_SIZE(head) + view.size / 4 * 3);
    if (result == NULL) {
        return NULL;
    }
    memcpy(PyBytes_AS_STRING(result), PyBytes_AS_STRING(head), Py_SIZE(head));
    BEST(pack_registers)((uint8_t *)PyBytes_AS_STRING(result) + Py_SIZE(head), (uint8_t *)view.at, view.size);
    return result;
}

static inline PyObject *intrinsic_count_registers(PyObject *registers)
{
    ByteView view = view_of(registers);
    if (is_outside(view.size, 0, 0)) {
        return NULL;
    }
    int64_t counts[64] = {0};
    int64_t uncounted = view.size;
    for (int value = 0; value < 64 && uncounted > 0; value += 4) {
        BEST(count_four)((uint8_t *)view.at, view.size, (uint8_t)value, counts + value);
        for (int k = 0; k < 4; k++) {
            uncounted -= counts[value + k];
        }
    }
    PyObject *result = PyBytes_FromStringAndSize(NULL, sizeof counts);
    if (result == NULL) {
        return NULL;
    }
    for (int value = 0; value < 64; value++) {
        put_number(PyBytes_AS_STRING(result) + 8 * value, 8, counts[value]);
    }
    return result;
}

/* -- runs of registers ------------------------------------------------------------------------------------------ */

typedef struct {
    int64_t before;   /* the offset of the previous run */
    int64_t position; /* the offset of this run */
    int64_t first;    /* its first register */
} RunCursor;

static inline RunCursor find_run_portable(const uint8_t *runs, int64_t size, int64_t wanted, RunCursor cursor)
{
    while (cursor.position < size) {
        /* 00xxxxxx and 01xxxxxx xxxxxxxx are runs of zeros, 1vvvvvxx a run of the value v; x is the length minus 1. */
        int code = runs[cursor.position];
        int is_long = (code & 0xC0) == 0x40;
        if (cursor.position + is_long == size) {
            break;
        }
        int64_t length_bits;
        if (is_long) {
            length_bits = (code & 63) << 8 | runs[cursor.position + 1];
        } else {
            length_bits = code & ((code & 0x80) ? 3 : 63);
        }
        int64_t end = cursor.first + 1 + length_bits;
        if (end > wanted) {
            break;
        }
        cursor = (RunCursor){cursor.position, cursor.position + 1 + is_long, end};
    }
    return cursor;
}

#ifdef __x86_64__
/* Adds up 32 bytes of runs at a time. The second byte of a long run may look like the first byte of one: in a row of
 * such bytes every other one is a second byte, and the carry of an addition marks the rows that start at odd offsets.
 */
AVX2 static inline RunCursor find_run_avx2(const uint8_t *runs, int64_t size, int64_t wanted, RunCursor cursor)
{
    const uint64_t even = UINT64_C(0x5555555555555555);
    const __m256i byte_of_bit = _mm256_setr_epi64x(0, 0x0101010101010101, 0x0202020202020202, 0x0303030303030303);
    const __m256i bit = _mm256_set1_epi64x((int64_t)UINT64_C(0x8040201008040201));
    while (cursor.position + 33 <= size) {
        __m256i codes = LOAD_256(runs + cursor.position);
        __m256i looks_long = _mm256_cmpgt_epi8(codes, _mm256_set1_epi8(63));
        uint64_t longs = (uint32_t)_mm256_movemask_epi8(looks_long);
        uint64_t odd_starts = longs & ~even & ~(longs << 1);
        uint64_t seconds = (even ^ ((odd_starts + longs) << 1)) & (longs << 1); /* a bit for each second byte */
        __m256i spread = _mm256_shuffle_epi8(_mm256_set1_epi32((int)seconds), byte_of_bit);
        __m256i is_second = _mm256_cmpeq_epi8(spread & bit, bit);
        __m256i lengths = codes & _mm256_blendv_epi8(_mm256_set1_epi8(63), _mm256_set1_epi8(3), codes);
        __m256i low = _mm256_add_epi8(_mm256_andnot_si256(looks_long, lengths), _mm256_set1_epi8(1));
        __m256i high = _mm256_andnot_si256(is_second, looks_long & lengths);
        __m256i sums = sums_of_bytes(_mm256_blendv_epi8(low, codes, is_second)) + (sums_of_bytes(high) << 8);
        int64_t overhang = seconds >> 32; /* 1 if the last run's second byte follows these 32 */
        int64_t next = cursor.position + 32 + overhang;
        int64_t end = cursor.first + overhang * runs[cursor.position + 32] + sum_of_words(sums);
        if (end > wanted) {
            break;
        }
        int last_is_long = (seconds >> 31) != 0;
        cursor = (RunCursor){next - 1 - last_is_long, next, end};
    }
    return find_run_portable(runs, size, wanted, cursor);
}
#endif

static inline int64_t intrinsic_find_run(PyObject *data, int64_t start, int64_t wanted)
{
    if (is_outside(Py_SIZE(data), start, 0) || is_outside(1 << 16, wanted, 1)) {
        return CPY_LL_INT_ERROR;
    }
    const uint8_t *runs = (uint8_t *)PyBytes_AS_STRING(data) + start;
    RunCursor cursor = BEST(find_run)(runs, Py_SIZE(data) - start, wanted, (RunCursor){0, 0, 0});
    return cursor.before << 40 | cursor.position << 20 | cursor.first;
}

/* -- sorted integers -------------------------------------------------------------------------------------------- */

enum {
    INTEGERS_COMMON,
    INTEGERS_EITHER,
    INTEGERS_ONLY_LEFT,
    INTEGERS_OPERATIONS
};
#define INTEGERS_HEAD 8
#define INTEGERS_BLOCK 32 /* bytes that are compared at a time */

typedef struct {
    uint8_t *at;
    int64_t count, width;
} Integers;

/* A constant `width` leaves one load or store. */
INTRINSIC int64_t integer_at(const uint8_t *at, int64_t index, int64_t width)
{
    at += index * width;
    if (!PY_LITTLE_ENDIAN) {
        uint64_t bits = 0;
        for (int k = 0; k < width; k++) {
            bits = bits >> 8 | (uint64_t)at[k] << 56;
        }
        return (int64_t)bits >> (64 - 8 * width);
    }
    if (width == 2) {
        int16_t number;
        memcpy(&number, at, 2);
        return number;
    }
    if (width == 4) {
        int32_t number;
        memcpy(&number, at, 4);
        return number;
    }
    return (int64_t)word_at(at);
}

INTRINSIC void convert_each(uint8_t *restrict to, int64_t width, const uint8_t *restrict from, int64_t from_width,
                            int64_t count)
{
    for (int64_t i = 0; i < count; i++) {
        put_number((char *)to + i * width, width, integer_at(from, i, from_width));
    }
}

static inline void convert_integers(uint8_t *to, int64_t width, Integers from)
{
    switch (from.width * 10 + width) { /* 24: from 2 bytes to 4 */
    case 24:
        convert_each(to, 4, from.at, 2, from.count);
        break;
    case 28:
        convert_each(to, 8, from.at, 2, from.count);
        break;
    case 42:
        convert_each(to, 2, from.at, 4, from.count);
        break;
    case 48:
        convert_each(to, 8, from.at, 4, from.count);
        break;
    case 82:
        convert_each(to, 2, from.at, 8, from.count);
        break;
    case 84:
        convert_each(to, 4, from.at, 8, from.count);
        break;
    default:
        memcpy(to, from.at, from.count * width);
    }
}

static inline int64_t count_below_portable(const uint8_t *block, int64_t value, int64_t width)
{
    int64_t below = 0; /* a binary search without branches; the block's last number is not below */
    for (int64_t step = INTEGERS_BLOCK / width / 2; step > 0; step /= 2) {
        below += integer_at(block, below + step - 1, width) < value ? step : 0;
    }
    return below;
}

/* Finds each number of `left` in `right`, which a block of maximal numbers follows. `out` has a block to spare. */
INTRINSIC int64_t merge_each(int64_t operation, Integers left, Integers right, uint8_t *out, int64_t limit,
                             int64_t width, int64_t (*count_below)(const uint8_t *, int64_t, int64_t))
{
    int64_t lanes = INTEGERS_BLOCK / width;
    int64_t block = 0;  /* the index in `right` at which the current block starts */
    int64_t copied = 0; /* for a union: how many numbers of `right` are in `out` */
    int64_t count = 0;
    for (int64_t i = 0; i < left.count && count < limit; i++) {
        int64_t value = integer_at(left.at, i, width);
        while (integer_at(right.at, block + lanes - 1, width) < value) {
            block += lanes;
        }
        int64_t at = block + count_below(right.at + block * width, value, width);
        at = Py_MIN(Py_MAX(at, copied), right.count); /* changes only for numbers out of order */
        int found = (at < right.count) & (integer_at(right.at, at, width) == value);
        if (operation == INTEGERS_EITHER) {
            if (at - copied <= lanes) {
                memcpy(out + count * width, right.at + copied * width, INTEGERS_BLOCK);
            } else {
                memcpy(out + count * width, right.at + copied * width, (at - copied) * width);
            }
            count += at - copied;
            copied = at + found;
        }
        /* Always store the number, and count it only if it belongs to the result: this needs no branch. */
        put_number((char *)out + count * width, width, value);
        count += operation == INTEGERS_EITHER || found == (operation == INTEGERS_COMMON);
    }
    if (operation != INTEGERS_EITHER) {
        return count;
    }
    memcpy(out + count * width, right.at + copied * width, (right.count - copied) * width);
    return count + right.count - copied;
}

#define DEFINE_MERGE_INTEGERS(name, count_below, target) \
    target static inline int64_t name(int64_t operation, Integers left, Integers right, uint8_t *out, int64_t limit) \
    { \
        if (left.width == 2) \
            return merge_each(operation, left, right, out, limit, 2, count_below); \
        if (left.width == 4) \
            return merge_each(operation, left, right, out, limit, 4, count_below); \
        return merge_each(operation, left, right, out, limit, 8, count_below); \
    }

DEFINE_MERGE_INTEGERS(merge_integers_portable, count_below_portable, ANY_PROCESSOR)

#ifdef __x86_64__
AVX2 static inline int64_t count_below_avx2(const uint8_t *block, int64_t value, int64_t width)
{
    __m256i below;
    if (width == 2) {
        below = _mm256_cmpgt_epi16(_mm256_set1_epi16((int16_t)value), LOAD_256(block));
    } else if (width == 4) {
        below = _mm256_cmpgt_epi32(_mm256_set1_epi32((int32_t)value), LOAD_256(block));
    } else {
        below = _mm256_cmpgt_epi64(_mm256_set1_epi64x(value), LOAD_256(block));
    }
    return (uint64_t)__builtin_popcount(_mm256_movemask_epi8(below)) / width;
}

DEFINE_MERGE_INTEGERS(merge_integers_avx2, count_below_avx2, AVX2)
#endif

/* Raises IndexError unless the header fits the size. Numbers out of order give a wrong result, but no bad access. */
static inline int read_integers(PyObject *data, Integers *integers)
{
    uint8_t *at = (uint8_t *)PyBytes_AS_STRING(data);
    if (is_outside(Py_SIZE(data), 0, INTEGERS_HEAD)) {
        return -1;
    }
    int64_t width = integer_at(at, 0, 4);
    int64_t count = integer_at(at, 1, 4);
    if (is_refused(width != 2 && width != 4 && width != 8) || is_outside(Py_SIZE(data), INTEGERS_HEAD, count * width)) {
        return -1;
    }
    *integers = (Integers){at + INTEGERS_HEAD, count, width};
    return 0;
}

/* An intset of the least width that holds these numbers. */
static inline PyObject *narrowest(Integers integers)
{
    int64_t magnitude = 0;
    if (integers.count > 0) {
        int64_t low = integer_at(integers.at, 0, integers.width);
        int64_t high = integer_at(integers.at, integers.count - 1, integers.width);
        magnitude = Py_MAX(~low, high);
    }
    int64_t width = 8;
    if (magnitude <= INT16_MAX) {
        width = 2;
    } else if (magnitude <= INT32_MAX) {
        width = 4;
    }
    PyObject *result = PyBytes_FromStringAndSize(NULL, INTEGERS_HEAD + integers.count * width);
    if (result == NULL) {
        return NULL;
    }
    put_number(PyBytes_AS_STRING(result), INTEGERS_HEAD, width | integers.count << 32);
    convert_integers((uint8_t *)PyBytes_AS_STRING(result) + INTEGERS_HEAD, width, integers);
    return result;
}

static inline PyObject *intrinsic_merge_integers(int64_t operation, PyObject *left_data, PyObject *right_data,
                                                 int64_t limit)
{
    Integers left, right;
    int64_t highest_limit = operation == INTEGERS_EITHER ? 0 : INT64_MAX; /* a union takes no limit */
    if (is_outside(INTEGERS_OPERATIONS, operation, 1) || is_outside(highest_limit, 0, limit)) {
        return NULL;
    }
    if (read_integers(left_data, &left) < 0 || read_integers(right_data, &right) < 0) {
        return NULL;
    }
    int64_t width = Py_MAX(left.width, right.width);
    int64_t lanes = INTEGERS_BLOCK / width;
    /* The memory holds `right`, a block of maximal numbers, `left` if it must be widened, and the result. */
    int64_t size = 2 * (left.count + right.count + lanes) * width;
    uint8_t local[20480];
    uint8_t *memory = size <= (int64_t)sizeof local ? local : PyMem_Malloc(size);
    if (memory == NULL) {
        return PyErr_NoMemory();
    }
    uint8_t *widened = memory + (right.count + lanes) * width;
    uint8_t *out = widened + left.count * width;
    convert_integers(memory, width, right);
    right = (Integers){memory, right.count, width};
    for (int64_t i = 0; i < INTEGERS_BLOCK; i++) {
        int is_highest_byte = (~i & (width - 1)) == 0;
        memory[right.count * width + i] = is_highest_byte ? 0x7F : 0xFF;
    }
    if (left.width != width) {
        convert_integers(widened, width, left);
        left = (Integers){widened, left.count, width};
    }
    int64_t count = BEST(merge_integers)(operation, left, right, out, limit ? limit : INT64_MAX);
    PyObject *result = narrowest((Integers){out, count, width});
    if (memory != local) {
        PyMem_Free(memory);
    }
    return result;
}

#endif
