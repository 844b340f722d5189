/* Lua's small blocks, kept together by size. From malloc they would lie scattered among the data, and the collector
 * would miss the CPU's caches at each one. What does not fit goes to lupa's allocator, which has the memory limit. */
#ifndef LUA_BLOCKS_H
#define LUA_BLOCKS_H

#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include "lua_api.h"

/* AddressSanitizer guards only whole allocations, so under it no block goes into a row. */
#if defined(__SANITIZE_ADDRESS__) /* GCC */
#define USES_ROWS 0
#elif defined(__has_feature) /* Clang */
#if __has_feature(address_sanitizer)
#define USES_ROWS 0
#endif
#endif
#ifndef USES_ROWS
#define USES_ROWS 1
#endif

/* Row n holds blocks of (n + 1) * STEP bytes. */
enum {
    ROWS = 12,
    STEP = 16,
    ROW_BYTES = 384 << 10
};

typedef struct {
    lua_Alloc allocate;  /* lupa's allocator */
    void *owner;         /* its first argument */
    void *state;         /* the block that Lua frees last */
    size_t bytes;        /* in use in all rows */
    size_t filled[ROWS]; /* the bytes of each row that have ever been used */
    void *freed[ROWS];   /* lists, linked through the start of each block */
    _Alignas(STEP) char rows[ROWS][ROW_BYTES];
} Blocks;

static inline int is_in_rows(const Blocks *blocks, const void *block)
{
    return (uintptr_t)block - (uintptr_t)blocks->rows < sizeof blocks->rows;
}

/* Returns NULL if the size is 0 or too large, or if its row is full. */
static inline void *take_from_row(Blocks *blocks, size_t size)
{
    size_t row = (size - 1) / STEP;
    if (!USES_ROWS || row >= ROWS) {
        return NULL;
    }
    void **block = blocks->freed[row];
    if (block != NULL) {
        blocks->freed[row] = *block;
    } else {
        size_t filled = blocks->filled[row] + (row + 1) * STEP;
        if (filled > ROW_BYTES) {
            return NULL;
        }
        block = (void **)&blocks->rows[row][blocks->filled[row]];
        blocks->filled[row] = filled;
    }
    blocks->bytes += size;
    return block;
}

static inline void return_to_row(Blocks *blocks, void *block, size_t size)
{
    size_t row = (size - 1) / STEP;
    *(void **)block = blocks->freed[row];
    blocks->freed[row] = block;
    blocks->bytes -= size;
}

/* A lua_Alloc: it allocates if `old` is NULL, frees if `size` is 0, and otherwise resizes. */
static void *allocate_block(void *argument, void *old, size_t old_size, size_t size)
{
    Blocks *blocks = argument;
    if (old != NULL && !is_in_rows(blocks, old)) {
        void *resized = blocks->allocate(blocks->owner, old, old_size, size);
        if (old == blocks->state) {
            free(blocks);
        }
        return resized;
    }
    void *block = take_from_row(blocks, size);
    if (block == NULL && size > 0) {
        block = blocks->allocate(blocks->owner, NULL, 0, size);
        if (block == NULL) {
            return NULL;
        }
    }
    if (old != NULL) {
        if (size > 0) {
            memcpy(block, old, size < old_size ? size : old_size);
        }
        return_to_row(blocks, old, old_size);
    }
    return block;
}

#endif
