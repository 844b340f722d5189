/* What the fast paths of cjson, cmsgpack and struct share.
 *
 * The Lua sources define those libraries. A fast path handles ordinary input with the same result, and returns nothing
 * for the rest, including every error. The watchdog cannot interrupt it, so the size of its input or output is limited.
 */
#ifndef LUA_TABLES_H
#define LUA_TABLES_H

#include <stdint.h>

#include "lua_buffer.h"

enum {
    CODEC_BYTES_MAX = 32 << 20,
    CODEC_ITEMS_MAX = 4 << 20,
    CODEC_DEPTH_MAX = 50,
    CODEC_SLOTS = 8,
    FEW_FIELDS = 24
};

typedef struct {
    const char *name;
    size_t size;
    int value; /* stack index */
} Field;

/* A table's content: the keys 1 to `count` if `fields` is NULL, otherwise `count` string keys in sorted order. */
typedef struct {
    int count;
    Field *fields;
    Field few[FEW_FIELDS];
} Shape;

static int compare_fields(const void *left, const void *right)
{
    const Field *a = left;
    const Field *b = right;
    if (a->size > 0 && b->size > 0 && *a->name != *b->name) {
        return (unsigned char)*a->name - (unsigned char)*b->name;
    }
    int order = memcmp(a->name, b->name, a->size < b->size ? a->size : b->size);
    return order != 0 ? order : (a->size > b->size) - (a->size < b->size);
}

static void sort_fields(Field *fields, int count)
{
    if (count > FEW_FIELDS) {
        qsort(fields, (size_t)count, sizeof *fields, compare_fields);
        return;
    }
    for (int i = 1; i < count; i++) {
        Field field = fields[i];
        int at = i;
        for (; at > 0 && compare_fields(&fields[at - 1], &field) > 0; at--) {
            fields[at] = fields[at - 1];
        }
        fields[at] = field;
    }
}

/* Examine the table at an absolute stack index; returns 0 if it has neither shape. An empty table is an array.
 * Leaves values on the stack, to which `shape` refers. */
static int shape_of(lua_State *L, int table, Shape *shape)
{
    int first = lua.gettop(L) + 1;
    int count = 0;
    shape->fields = NULL;
    shape->count = 0;
    if (!lua.checkstack(L, CODEC_SLOTS)) {
        return 0;
    }
    lua.pushnil(L);
    if (!lua.next(L, table)) {
        return 1;
    }
    if (lua.type(L, -2) == TYPE_NUMBER) {
        double highest = 0;
        do {
            double key = lua.type(L, -2) == TYPE_NUMBER ? lua.tonumber(L, -2) : 0;
            if (!(key >= 1 && key <= CODEC_ITEMS_MAX) || key != (int)key) {
                return 0;
            }
            highest = key > highest ? key : highest;
            count++;
            lua.settop(L, -2);
        } while (lua.next(L, table));
        shape->count = count;
        return highest == count;
    }
    do {
        if (lua.type(L, -2) != TYPE_STRING || !lua.checkstack(L, CODEC_SLOTS)) {
            return 0;
        }
        count++;
        lua.pushvalue(L, -2);
    } while (lua.next(L, table));
    Field *fields = count <= FEW_FIELDS ? shape->few : lua.newuserdata(L, (size_t)count * sizeof *fields);
    for (int i = 0; i < count; i++) {
        fields[i].name = lua.tolstring(L, first + 2 * i, &fields[i].size);
        fields[i].value = first + 2 * i + 1;
    }
    sort_fields(fields, count);
    shape->fields = fields;
    shape->count = count;
    return 1;
}

/* The string at a stack index; NULL for another type, or if it is too long for a fast path. */
static const char *short_string(lua_State *L, int index, size_t *size)
{
    const char *text = lua.type(L, index) == TYPE_STRING ? lua.tolstring(L, index, size) : NULL;
    return text != NULL && *size <= CODEC_BYTES_MAX ? text : NULL;
}

/* Append the lowest `size` bytes of a number, at most 8. */
static int add_bits(Buffer *out, uint64_t bits, int size, int is_little)
{
    unsigned char bytes[8];
    for (int i = 0; i < size; i++) {
        bytes[is_little ? i : size - 1 - i] = (unsigned char)(bits >> (8 * i));
    }
    return add(out, bytes, (size_t)size);
}

/* The IEEE 754 form of a number in 4 or 8 bytes; it must be within that form's range. */
static uint64_t bits_of_float(double number, int size)
{
    union {
        double number;
        uint64_t bits;
    } wide = {number};
    if (size == 8) {
        return wide.bits;
    }
    union {
        float number;
        uint32_t bits;
    } narrow = {(float)number};
    return narrow.bits;
}

static double read_float(const unsigned char *at, int size, int is_little)
{
    union {
        uint64_t bits;
        double number;
    } wide = {0};
    for (int i = 0; i < size; i++) {
        wide.bits = wide.bits << 8 | at[is_little ? size - 1 - i : i];
    }
    union {
        uint32_t bits;
        float number;
    } narrow = {(uint32_t)wide.bits};
    return size == 8 ? wide.number : narrow.number;
}

/* Accumulates in a double, so that an integer beyond 2^53 is rounded as by the Lua sources. */
static double read_integer(const unsigned char *at, int size, int is_little, int is_signed)
{
    int is_negative = is_signed && at[is_little ? size - 1 : 0] >= 128;
    double number = 0;
    for (int i = 0; i < size; i++) {
        int byte = at[is_little ? size - 1 - i : i];
        number = is_negative ? number * 256 + 255 - byte : number * 256 + byte;
    }
    return is_negative ? -number - 1 : number;
}

#endif
