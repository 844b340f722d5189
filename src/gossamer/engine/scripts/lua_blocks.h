/* Lua's small blocks, kept together by size. From malloc they would lie scattered among the data, and the collector
 * would miss the CPU's caches at each one. What does not fit goes to lupa's allocator, which has the memory limit. */
#ifndef LUA_BLOCKS_H
#define LUA_BLOCKS_H

#include <stdlib.h>
#include <string.h>

#include "lua_api.h"

#ifdef __SANITIZE_ADDRESS__
enum {
    ROW_BYTES = 4096
}; /* the sanitizer sees only the blocks that do not fit */
#else
enum {
    ROW_BYTES = 384 << 10
};
#endif
enum {
    ROWS = 12,
    STEP = 16
}; /* row n holds blocks of (n + 1) * STEP bytes */

typedef struct {
    lua_Alloc allocate;
    void *owner, *state; /* the first argument of `allocate`; the block that Lua frees last */
    size_t bytes, filled[ROWS];
    void *freed[ROWS]; /* lists, linked through the start of each block */
    _Alignas(STEP) char rows[ROWS][ROW_BYTES];
} Blocks;

static void *allocate_block(void *argument, void *old, size_t old_size, size_t size)
{
    Blocks *blocks = argument;
    size_t row = (size - 1) / STEP;
    void **block = NULL;
    if (old != NULL && (uintptr_t)old - (uintptr_t)blocks->rows >= sizeof blocks->rows) {
        block = blocks->allocate(blocks->owner, old, old_size, size);
        if (old == blocks->state) {
            free(blocks);
        }
        return block;
    }
    if (row < ROWS && (block = blocks->freed[row]) != NULL) {
        blocks->freed[row] = *block;
    } else if (row < ROWS && blocks->filled[row] + (row + 1) * STEP <= ROW_BYTES) {
        block = (void **)&blocks->rows[row][blocks->filled[row]], blocks->filled[row] += (row + 1) * STEP;
    }
    if (block != NULL) {
        blocks->bytes += size;
    } else if (size > 0 && (block = blocks->allocate(blocks->owner, NULL, 0, size)) == NULL) {
        return NULL;
    }
    if (old != NULL) {
        if (size > 0) {
            memcpy(block, old, size < old_size ? size : old_size);
        }
        *(void **)old = blocks->freed[(old_size - 1) / STEP];
        blocks->freed[(old_size - 1) / STEP] = old;
        blocks->bytes -= old_size;
    }
    return block;
}

#endif
