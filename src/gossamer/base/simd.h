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

#ifdef __x86_64__
#include <immintrin.h>
#define POPCNT __attribute__((target("popcnt")))
#define AVX2 __attribute__((target("avx2,popcnt")))
#define AVX512 __attribute__((target("avx512f,avx512vpopcntdq,popcnt")))
#define BEST(name) (simd_level() >= SIMD_AVX2 ? name##_avx2 : name##_portable)
#define LOAD_256(at) _mm256_loadu_si256((const __m256i *)(at))

static inline int simd_level(void)
{
    int level = !__builtin_cpu_supports("popcnt")            ? SIMD_PORTABLE
                : !__builtin_cpu_supports("avx2")            ? SIMD_POPCNT
                : !__builtin_cpu_supports("avx512vpopcntdq") ? SIMD_AVX2
                                                             : SIMD_AVX512;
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

INTRINSIC uint64_t word_at(const uint8_t *at)
{
    uint64_t word;
    memcpy(&word, at, 8);
    return word;
}

/* -- counting bits ---------------------------------------------------------------------------------------------- */

INTRINSIC int64_t count_set_bits_portable(const uint8_t *data, int64_t size)
{
    int64_t total = 0, i = 0;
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
    int64_t head = Py_MIN((int64_t)(-(uintptr_t)data & 63), size), i = head; /* a load across cache lines costs two */
    __m512i total = _mm512_setzero_si512();
    for (; i + 256 <= size; i += 256) {
        for (int k = 0; k < 256; k += 64) {
            total += _mm512_popcnt_epi64(_mm512_loadu_si512(data + i + k));
        }
    }
    int64_t words[8], sum = count_set_bits_popcnt(data, head) + count_set_bits_popcnt(data + i, size - i);
    memcpy(words, &total, sizeof words);
    for (int k = 0; k < 8; k++) {
        sum += words[k];
    }
    return sum;
}
#endif

static inline int64_t intrinsic_count_set_bits(PyObject *data, int64_t start, int64_t end)
{
    ByteView v = view_of(data);
    if (is_outside(v.size, start, end - start)) {
        return CPY_LL_INT_ERROR;
    }
    const uint8_t *at = (uint8_t *)v.at + start;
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
    for (int64_t i = 0;;) {
        if (i + 32 > size) {
            return i + skip_bytes_portable(data + i, size - i, byte);
        }
        uint32_t others = ~(uint32_t)_mm256_movemask_epi8(_mm256_cmpeq_epi8(LOAD_256(data + i), bytes));
        if (others) {
            return i + __builtin_ctz(others);
        }
        for (i += 32 - ((uintptr_t)(data + i) & 31); i + 128 <= size; i += 128) {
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
    ByteView v = view_of(data);
    if (is_outside(v.size, start, end - start) || is_outside(256, byte, 1)) {
        return CPY_LL_INT_ERROR;
    }
    return start + BEST(skip_bytes)((uint8_t *)v.at + start, end - start, (uint8_t)byte);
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

#define EACH_VECTOR(Vector, expression) \
    for (; i + (int64_t)sizeof(Vector) <= size; i += sizeof(Vector)) { \
        Vector a, b; \
        memcpy(&a, left + i, sizeof a), memcpy(&b, right + i, sizeof b); \
        a = expression; \
        memcpy(out + i, &a, sizeof a); \
    }
#define EACH(Vector, expression) EACH_VECTOR(Vector, expression) EACH_VECTOR(uint8_t, expression) break

/* One of the first five operations on two ranges. `out` may be one of them. */
#define DEFINE_APPLY_BITS(name, Vector) \
    void name(int64_t operation, uint8_t *out, const uint8_t *left, const uint8_t *right, int64_t size) \
    { \
        int64_t i = 0; \
        switch (operation) { \
        case BITS_AND: \
            EACH(Vector, a & b); \
        case BITS_OR: \
            EACH(Vector, a | b); \
        case BITS_XOR: \
            EACH(Vector, a ^ b); \
        case BITS_NOT: \
            EACH(Vector, ~a); \
        case BITS_DIFF: \
            EACH(Vector, a & ~b); \
        } \
    }

static inline DEFINE_APPLY_BITS(apply_bits_portable, Bytes16)
#ifdef __x86_64__
    AVX2 static inline DEFINE_APPLY_BITS(apply_bits_avx2, __m256i)
#endif

    /* A block of a source; where the source ends early, a copy in `padded` with zeros after it. */
    static inline const uint8_t *block_of(PyObject *sources, int64_t index, int64_t at, int64_t size, uint8_t *padded)
{
    static const uint8_t zeros[BITS_BLOCK];
    ByteView v = view_of(PyList_GET_ITEM(sources, index));
    if (at + size <= v.size) {
        return (uint8_t *)v.at + at;
    }
    if (at >= v.size) {
        return zeros;
    }
    memcpy(padded, v.at + at, v.size - at);
    memset(padded + (v.size - at), 0, size - (v.size - at));
    return padded;
}

static inline void combine_block(int64_t operation, PyObject *sources, int64_t at, int64_t size, uint8_t *out)
{
    void (*apply)(int64_t, uint8_t *, const uint8_t *, const uint8_t *, int64_t) = BEST(apply_bits);
    uint8_t padded[BITS_BLOCK], repeated[BITS_BLOCK], both[BITS_BLOCK];
    int first_is_apart = operation == BITS_DIFF1 || operation == BITS_ANDOR;
    int64_t step = first_is_apart || operation == BITS_ONE ? BITS_OR : operation;
    const uint8_t *result = block_of(sources, first_is_apart, at, size, out);
    if (operation == BITS_ONE) {
        memset(repeated, 0, size);
    }
    for (int64_t i = first_is_apart + 1; i < Py_SIZE(sources); i++, result = out) {
        const uint8_t *source = block_of(sources, i, at, size, padded);
        if (operation == BITS_ONE) {
            apply(BITS_AND, both, result, source, size);
            apply(BITS_OR, repeated, repeated, both, size);
        }
        apply(step, out, result, source, size);
    }
    if (first_is_apart) {
        apply(operation == BITS_ANDOR ? BITS_AND : BITS_DIFF, out, result, block_of(sources, 0, at, size, padded),
              size);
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
    int64_t count = Py_SIZE(sources), size = 0;
    if (is_outside(BITS_OPERATIONS, operation, 1)) {
        return NULL;
    }
    if (is_outside(count, operation == BITS_DIFF1 || operation == BITS_ANDOR, 1)) {
        return NULL;
    }
    if (operation == BITS_NOT && is_outside(1, 0, count)) {
        return NULL;
    }
    for (int64_t i = 0; i < count; i++) {
        ByteView v = view_of(PyList_GET_ITEM(sources, i));
        if (is_outside(v.size, 0, 0)) {
            return NULL;
        }
        size = Py_MAX(size, v.size);
    }
    PyObject *result = PyBytes_FromStringAndSize(NULL, size);
    for (int64_t at = 0, length; result != NULL && at < size; at += length) {
        uint8_t *out = (uint8_t *)PyBytes_AS_STRING(result) + at;
        length = Py_MIN(size - at, BITS_BLOCK - (int64_t)((uintptr_t)out & 63)); /* later blocks start a cache line */
        combine_block(operation, sources, at, length, out);
    }
    return result;
}

/* -- registers of six bits -------------------------------------------------------------------------------------- */

static inline void raise_registers_portable(uint8_t *restrict registers, const uint8_t *restrict packed, int64_t count)
{
    for (int64_t i = 0; i < count / 4; i++) {
        uint8_t a = packed[3 * i], b = packed[3 * i + 1], c = packed[3 * i + 2];
        uint8_t four[4] = {a & 63, (a >> 6 | b << 2) & 63, (b >> 4 | c << 4) & 63, c >> 2};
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
        Bytes16 lanes[4] = {{0}}, bytes;
        for (int64_t end = Py_MIN(count, i + 255 * 16); i + 16 <= end; i += 16) {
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
    for (; count >= 32; count -= 32, registers += 32, packed += 24) {
        __m256i x = _mm256_castsi128_si256(_mm_loadu_si128((const __m128i *)packed));
        x = _mm256_shuffle_epi8(_mm256_inserti128_si256(x, _mm_loadu_si128((const __m128i *)(packed + 8)), 1), spread);
        x = (x & _mm256_set1_epi32(0xFFF)) | (_mm256_slli_epi32(x, 4) & _mm256_set1_epi32(0xFFF0000));
        x = (x & _mm256_set1_epi16(0x3F)) | (_mm256_slli_epi16(x, 2) & _mm256_set1_epi16(0x3F00));
        _mm256_storeu_si256((__m256i *)registers, _mm256_max_epu8(x, LOAD_256(registers)));
    }
    raise_registers_portable(registers, packed, count);
}

/* Each store writes eight bytes too many, which the next one replaces. */
AVX2 static inline void pack_registers_avx2(uint8_t *packed, const uint8_t *registers, int64_t count)
{
    const __m256i gather =
        _mm256_broadcastsi128_si256(_mm_setr_epi8(0, 1, 2, 4, 5, 6, 8, 9, 10, 12, 13, 14, 0, 0, 0, 0));
    for (; count >= 64; count -= 32, registers += 32, packed += 24) {
        __m256i x = _mm256_maddubs_epi16(LOAD_256(registers) & _mm256_set1_epi8(63), _mm256_set1_epi16(0x4001));
        x = _mm256_shuffle_epi8(_mm256_madd_epi16(x, _mm256_set1_epi32(0x10000001)), gather);
        _mm256_storeu_si256((__m256i *)packed,
                            _mm256_permutevar8x32_epi32(x, _mm256_setr_epi32(0, 1, 2, 4, 5, 6, 0, 0)));
    }
    pack_registers_portable(packed, registers, count);
}

AVX2 static inline void count_four_avx2(const uint8_t *registers, int64_t count, uint8_t value, int64_t *counts)
{
    int64_t i = 0;
    while (i + 32 <= count) {
        __m256i lanes[4] = {{0}};
        for (int64_t end = Py_MIN(count, i + 255 * 32); i + 32 <= end; i += 32) {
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
    ByteView v = view_of(data);
    int64_t count = Py_SIZE(registers);
    if (is_outside(0, 0, count % 4 + (data == registers)) || is_outside(v.size, at, count / 4 * 3)) {
        return 2;
    }
    BEST(raise_registers)((uint8_t *)PyByteArray_AS_STRING(registers), (uint8_t *)v.at + at, count);
    return 1;
}

static inline PyObject *intrinsic_pack_registers(PyObject *head, PyObject *registers)
{
    ByteView v = view_of(registers);
    if (is_outside(v.size, 0, 0) || is_outside(0, 0, v.size % 4)) {
        return NULL;
    }
    PyObject *result = PyBytes_FromStringAndSize(NULL, Py_SIZE(head) + v.size / 4 * 3);
    if (result == NULL) {
        return NULL;
    }
    memcpy(PyBytes_AS_STRING(result), PyBytes_AS_STRING(head), Py_SIZE(head));
    BEST(pack_registers)((uint8_t *)PyBytes_AS_STRING(result) + Py_SIZE(head), (uint8_t *)v.at, v.size);
    return result;
}

static inline PyObject *intrinsic_count_registers(PyObject *registers)
{
    ByteView v = view_of(registers);
    if (is_outside(v.size, 0, 0)) {
        return NULL;
    }
    int64_t counts[64] = {0}, left = v.size;
    for (int value = 0; value < 64 && left > 0; value += 4) {
        BEST(count_four)((uint8_t *)v.at, v.size, (uint8_t)value, counts + value);
        for (int k = 0; k < 4; k++) {
            left -= counts[value + k];
        }
    }
    PyObject *result = PyBytes_FromStringAndSize(NULL, sizeof counts);
    for (int value = 0; result != NULL && value < 64; value++) {
        put_number(PyBytes_AS_STRING(result) + 8 * value, 8, counts[value]);
    }
    return result;
}

/* -- runs of registers ------------------------------------------------------------------------------------------ */

typedef struct {
    int64_t before, position, first;
} RunCursor;

static inline RunCursor find_run_portable(const uint8_t *runs, int64_t size, int64_t wanted, RunCursor c)
{
    while (c.position < size) {
        int code = runs[c.position], is_long = (code & 0xC0) == 0x40;
        if (c.position + is_long == size) {
            break;
        }
        int64_t end = c.first + 1 + (is_long ? (code & 63) << 8 | runs[c.position + 1] : code & (code & 0x80 ? 3 : 63));
        if (end > wanted) {
            break;
        }
        c = (RunCursor){c.position, c.position + 1 + is_long, end};
    }
    return c;
}

#ifdef __x86_64__
/* Adds up 32 bytes of runs at a time. The second byte of a long run may look like the first byte of one: in a row of
 * such bytes every other one is a second byte, and the carry of an addition marks the rows that start at odd offsets.
 */
AVX2 static inline RunCursor find_run_avx2(const uint8_t *runs, int64_t size, int64_t wanted, RunCursor c)
{
    const uint64_t even = UINT64_C(0x5555555555555555);
    const __m256i byte_of_bit = _mm256_setr_epi64x(0, 0x0101010101010101, 0x0202020202020202, 0x0303030303030303);
    const __m256i bit = _mm256_set1_epi64x((int64_t)UINT64_C(0x8040201008040201));
    while (c.position + 33 <= size) {
        __m256i codes = LOAD_256(runs + c.position), looks_long = _mm256_cmpgt_epi8(codes, _mm256_set1_epi8(63));
        uint64_t longs = (uint32_t)_mm256_movemask_epi8(looks_long);
        uint64_t seconds = (even ^ ((longs & ~even & ~(longs << 1)) + longs) << 1) & longs << 1;
        __m256i is_second =
            _mm256_cmpeq_epi8(_mm256_shuffle_epi8(_mm256_set1_epi32((int)seconds), byte_of_bit) & bit, bit);
        __m256i lengths = codes & _mm256_blendv_epi8(_mm256_set1_epi8(63), _mm256_set1_epi8(3), codes);
        __m256i low = _mm256_add_epi8(_mm256_andnot_si256(looks_long, lengths), _mm256_set1_epi8(1));
        __m256i high = _mm256_andnot_si256(is_second, looks_long & lengths);
        int64_t overhang = seconds >> 32, next = c.position + 32 + overhang;
        int64_t end =
            c.first + overhang * runs[c.position + 32] +
            sum_of_words(sums_of_bytes(_mm256_blendv_epi8(low, codes, is_second)) + (sums_of_bytes(high) << 8));
        if (end > wanted) {
            break;
        }
        c = (RunCursor){next - 1 - (seconds >> 31 != 0), next, end};
    }
    return find_run_portable(runs, size, wanted, c);
}
#endif

static inline int64_t intrinsic_find_run(PyObject *data, int64_t start, int64_t wanted)
{
    if (is_outside(Py_SIZE(data), start, 0) || is_outside(1 << 16, wanted, 1)) {
        return CPY_LL_INT_ERROR;
    }
    const uint8_t *runs = (uint8_t *)PyBytes_AS_STRING(data) + start;
    RunCursor c = BEST(find_run)(runs, Py_SIZE(data) - start, wanted, (RunCursor){0, 0, 0});
    return c.before << 40 | c.position << 20 | c.first;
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
    int16_t two;
    int32_t four;
    uint64_t eight = 0;
    at += index * width;
    if (!PY_LITTLE_ENDIAN) {
        for (int k = 0; k < width; k++) {
            eight = eight >> 8 | (uint64_t)at[k] << 56;
        }
        return (int64_t)eight >> (64 - 8 * width);
    }
    if (width == 2) {
        return memcpy(&two, at, 2), two;
    }
    if (width == 4) {
        return memcpy(&four, at, 4), four;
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
    switch (from.width * 10 + width) {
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
    int64_t lanes = INTEGERS_BLOCK / width, block = 0, copied = 0, count = 0;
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
        put_number((char *)out + count * width, width, value);
        count += operation == INTEGERS_EITHER || found == (operation == INTEGERS_COMMON);
    }
    if (operation != INTEGERS_EITHER) {
        return count;
    }
    memcpy(out + count * width, right.at + copied * width, (right.count - copied) * width);
    return count + right.count - copied;
}

#define DEFINE_MERGE_INTEGERS(name, count_below) \
    int64_t name(int64_t operation, Integers left, Integers right, uint8_t *out, int64_t limit) \
    { \
        if (left.width == 2) \
            return merge_each(operation, left, right, out, limit, 2, count_below); \
        if (left.width == 4) \
            return merge_each(operation, left, right, out, limit, 4, count_below); \
        return merge_each(operation, left, right, out, limit, 8, count_below); \
    }

static inline DEFINE_MERGE_INTEGERS(merge_integers_portable, count_below_portable)

#ifdef __x86_64__
    AVX2 static inline int64_t count_below_avx2(const uint8_t *block, int64_t value, int64_t width)
{
    __m256i below = width == 2   ? _mm256_cmpgt_epi16(_mm256_set1_epi16((int16_t)value), LOAD_256(block))
                    : width == 4 ? _mm256_cmpgt_epi32(_mm256_set1_epi32((int32_t)value), LOAD_256(block))
                                 : _mm256_cmpgt_epi64(_mm256_set1_epi64x(value), LOAD_256(block));
    return (uint64_t)__builtin_popcount(_mm256_movemask_epi8(below)) / width;
}

AVX2 static inline DEFINE_MERGE_INTEGERS(merge_integers_avx2, count_below_avx2)
#endif

    /* Raises IndexError unless the header fits the size. Numbers out of order give a wrong result, but no bad access.
     */
    static inline int read_integers(PyObject *data, Integers *integers)
{
    uint8_t *at = (uint8_t *)PyBytes_AS_STRING(data);
    if (is_outside(Py_SIZE(data), 0, INTEGERS_HEAD)) {
        return -1;
    }
    int64_t width = integer_at(at, 0, 4), count = integer_at(at, 1, 4);
    if (is_outside(Py_SIZE(data), INTEGERS_HEAD, width == 2 || width == 4 || width == 8 ? count * width : -1)) {
        return -1;
    }
    *integers = (Integers){at + INTEGERS_HEAD, count, width};
    return 0;
}

static inline PyObject *narrowest(Integers integers)
{
    int64_t magnitude = 0;
    if (integers.count > 0) {
        int64_t low = integer_at(integers.at, 0, integers.width);
        int64_t high = integer_at(integers.at, integers.count - 1, integers.width);
        magnitude = Py_MAX(~low, high);
    }
    int64_t width = magnitude <= INT16_MAX ? 2 : magnitude <= INT32_MAX ? 4 : 8;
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
    if (is_outside(INTEGERS_OPERATIONS, operation, 1) ||
        is_outside(operation == INTEGERS_EITHER ? 0 : INT64_MAX, 0, limit)) {
        return NULL;
    }
    if (read_integers(left_data, &left) < 0 || read_integers(right_data, &right) < 0) {
        return NULL;
    }
    int64_t width = Py_MAX(left.width, right.width), lanes = INTEGERS_BLOCK / width;
    int64_t size = 2 * (left.count + right.count + lanes) * width;
    uint8_t local[20480], *memory = size <= (int64_t)sizeof local ? local : PyMem_Malloc(size);
    if (memory == NULL) {
        return PyErr_NoMemory();
    }
    uint8_t *widened = memory + (right.count + lanes) * width, *out = widened + left.count * width;
    convert_integers(memory, width, right);
    right = (Integers){memory, right.count, width};
    for (int64_t i = 0; i < INTEGERS_BLOCK; i++) {
        memory[right.count * width + i] = (~i & (width - 1)) ? 0xFF : 0x7F;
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
