/* A growing output buffer. The bridge owns it, so that a Lua error leaks nothing. */
#ifndef LUA_BUFFER_H
#define LUA_BUFFER_H

#include <stdlib.h>
#include <string.h>

#include "lua_api.h"

/* A buffer with a larger capacity is freed after use. */
enum {
    KEPT_CAPACITY_MAX = 65536
};

typedef struct {
    char *text;
    size_t size, capacity;
} Buffer;

static int grow_buffer(Buffer *out, size_t more)
{
    size_t capacity = (out->size + more) * 2 + 256;
    char *larger = realloc(out->text, capacity);
    if (larger == NULL) {
        return 0;
    }
    out->text = larger;
    out->capacity = capacity;
    return 1;
}

/* Append bytes; returns 0 if there is no memory. */
static inline int add(Buffer *out, const void *text, size_t size)
{
    if (out->capacity - out->size <= size && !grow_buffer(out, size)) {
        return 0;
    }
    memcpy(out->text + out->size, text, size);
    out->size += size;
    return 1;
}

static inline int add_byte(Buffer *out, int code)
{
    unsigned char byte = (unsigned char)code;
    return add(out, &byte, 1);
}

/* End the use of the buffer, and push its content if it is complete. Returns the number of values pushed. */
static int finish_buffer(lua_State *L, Buffer *out, int is_complete)
{
    if (is_complete) {
        lua.pushlstring(L, out->size > 0 ? out->text : "", out->size);
    }
    if (out->capacity > KEPT_CAPACITY_MAX) {
        free(out->text);
        *out = (Buffer){0};
    }
    return is_complete;
}

enum {
    DIGITS_MAX = 24
};

/* Format an integer at the end of a buffer of DIGITS_MAX bytes; returns its first character. */
static char *digits_of(long long whole, char *buffer)
{
    char *at = buffer + DIGITS_MAX;
    unsigned long long rest = whole < 0 ? 0ULL - (unsigned long long)whole : (unsigned long long)whole;
    do {
        at--;
        *at = (char)('0' + rest % 10);
        rest /= 10;
    } while (rest != 0);
    if (whole < 0) {
        at--;
        *at = '-';
    }
    return at;
}

#endif
