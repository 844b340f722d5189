/* The fast paths of lua/cmsgpack.lua: one complete value, and tables that are dense arrays or have only string keys. */
#ifndef LUA_MSGPACK_H
#define LUA_MSGPACK_H

#include <float.h>
#include <math.h>

#include "lua_tables.h"

/* NESTED_MAX and ROOM_MAX of the Lua source. */
enum {
    MSGPACK_NESTED_MAX = 16,
    MSGPACK_ROOM_MAX = 64
};

/* The first byte of a value, by its name in the MessagePack specification. A FIX mark has a small count or value in
 * its low bits. The wider forms of a type follow its narrowest: MARK_UINT8 + 1 is uint 16. */
enum {
    MARK_FIXMAP = 0x80,
    MARK_FIXARRAY = 0x90,
    MARK_FIXSTR = 0xA0,
    MARK_NIL = 0xC0,
    MARK_FALSE = 0xC2,
    MARK_TRUE = 0xC3,
    MARK_FLOAT32 = 0xCA,
    MARK_FLOAT64 = 0xCB,
    MARK_UINT8 = 0xCC,
    MARK_UINT64 = 0xCF,
    MARK_INT8 = 0xD0,
    MARK_INT64 = 0xD3,
    MARK_STR8 = 0xD9,
    MARK_ARRAY16 = 0xDC,
    MARK_MAP16 = 0xDE,
    MARK_NEGATIVE_FIXINT = 0xE0,
};

/* -- packing: each function returns 0 for what it leaves to the Lua source. */

static int add_marked(Buffer *out, int mark, uint64_t bits, int size)
{
    return add_byte(out, mark) && add_bits(out, bits, size, 0);
}

static int pack_number(Buffer *out, double number)
{
    if (isnan(number)) {
        return 0;
    }
    if (!(number >= -0x1p63 && number < 0x1p63 && number == (double)(int64_t)number)) {
        int fits_float = isinf(number) || (fabs(number) <= FLT_MAX && (float)number == number);
        int size = fits_float ? 4 : 8;
        return add_marked(out, size == 4 ? MARK_FLOAT32 : MARK_FLOAT64, bits_of_float(number, size), size);
    }
    int64_t whole = (int64_t)number;
    if (whole >= -32 && whole <= 127) {
        return add_byte(out, (int)whole);
    }
    /* The number takes 2 ^ power bytes. */
    int power = whole > 0 ? (whole > UINT8_MAX) + (whole > UINT16_MAX) + (whole > UINT32_MAX)
                          : (whole < INT8_MIN) + (whole < INT16_MIN) + (whole < INT32_MIN);
    return add_marked(out, (whole > 0 ? MARK_UINT8 : MARK_INT8) + power, (uint64_t)whole, 1 << power);
}

static int pack_string(Buffer *out, const char *text, size_t size)
{
    int power = (size > UINT8_MAX) + (size > UINT16_MAX);
    if (out->size + size > CODEC_BYTES_MAX) {
        return 0;
    }
    int is_added =
        size < 32 ? add_byte(out, MARK_FIXSTR + (int)size) : add_marked(out, MARK_STR8 + power, size, 1 << power);
    return is_added && add(out, text, size);
}

static int add_table_header(Buffer *out, int is_array, int count)
{
    if (count <= 15) {
        return add_byte(out, (is_array ? MARK_FIXARRAY : MARK_FIXMAP) + count);
    }
    int is_long = count > UINT16_MAX;
    return add_marked(out, (is_array ? MARK_ARRAY16 : MARK_MAP16) + is_long, (uint64_t)count, 2 << is_long);
}

static int pack_value(lua_State *L, Buffer *out, int index, int depth);

static int pack_table(lua_State *L, Buffer *out, int table, int depth)
{
    Shape shape;
    int top = lua.gettop(L);
    if (!shape_of(L, table, &shape)) {
        return 0;
    }
    int is_array = shape.fields == NULL;
    if (!add_table_header(out, is_array, shape.count)) {
        return 0;
    }
    for (int i = 0; i < shape.count; i++) {
        if (is_array) {
            lua.rawgeti(L, table, i + 1);
        } else if (!pack_string(out, shape.fields[i].name, shape.fields[i].size)) {
            return 0;
        }
        if (out->size > CODEC_BYTES_MAX || !pack_value(L, out, is_array ? top + 1 : shape.fields[i].value, depth + 1)) {
            return 0;
        }
        if (is_array) {
            lua.settop(L, top);
        }
    }
    lua.settop(L, top);
    return 1;
}

static int pack_value(lua_State *L, Buffer *out, int index, int depth)
{
    switch (lua.type(L, index)) {
    case TYPE_STRING: {
        size_t size;
        const char *text = lua.tolstring(L, index, &size);
        return pack_string(out, text, size);
    }
    case TYPE_NUMBER:
        return pack_number(out, lua.tonumber(L, index));
    case TYPE_BOOLEAN:
        return add_byte(out, lua.toboolean(L, index) ? MARK_TRUE : MARK_FALSE);
    case TYPE_TABLE:
        if (depth < MSGPACK_NESTED_MAX) {
            return pack_table(L, out, index, depth);
        }
    }
    return add_byte(out, MARK_NIL);
}

/* msgpack_pack(value, ...): the bytes, or nothing. */
static int msgpack_pack(lua_State *L, Buffer *out)
{
    int count = lua.gettop(L);
    int is_complete = 1;
    for (int index = 1; is_complete && index <= count; index++) {
        is_complete = pack_value(L, out, index, 0);
    }
    return finish_buffer(L, out, is_complete);
}

/* -- unpacking: each function pushes a value and returns the position after it, or NULL. */

typedef const unsigned char *Position;

static Position unpack_value(lua_State *L, Position at, Position end, int depth);

static Position unpack_string(lua_State *L, Position at, Position end, double size)
{
    if (size > (double)(end - at)) {
        return NULL;
    }
    lua.pushlstring(L, (const char *)at, (size_t)size);
    return at + (size_t)size;
}

static Position unpack_table(lua_State *L, Position at, Position end, double count, int is_map, int depth)
{
    if (count > (double)(end - at) || depth >= CODEC_DEPTH_MAX || !lua.checkstack(L, CODEC_SLOTS)) {
        return NULL;
    }
    int room = count < MSGPACK_ROOM_MAX ? (int)count : MSGPACK_ROOM_MAX; /* with nils, it decides the length */
    lua.createtable(L, is_map ? 0 : room, is_map ? room : 0);
    for (int i = 1; i <= (int)count; i++) {
        if (is_map) {
            at = unpack_value(L, at, end, depth + 1);
            if (at == NULL || lua.type(L, -1) == TYPE_NIL) {
                return NULL;
            }
        }
        at = unpack_value(L, at, end, depth + 1);
        if (at == NULL) {
            return NULL;
        }
        if (is_map) {
            lua.rawset(L, -3);
        } else {
            lua.rawseti(L, -2, i);
        }
    }
    return at;
}

static Position unpack_value(lua_State *L, Position at, Position end, int depth)
{
    /* The size of the number that follows each of the marks from MARK_FLOAT32 on; 0: an extension type. */
    static const unsigned char sizes[] = {4, 8, 1, 2, 4, 8, 1, 2, 4, 8, 0, 0, 0, 0, 0, 1, 2, 4, 2, 4, 2, 4};
    if (at == end) {
        return NULL;
    }
    int mark = *at++;
    if (mark < MARK_FIXMAP || mark >= MARK_NEGATIVE_FIXINT) {
        lua.pushnumber(L, mark < MARK_FIXMAP ? mark : mark - 256);
        return at;
    }
    if (mark < MARK_FIXSTR) {
        return unpack_table(L, at, end, mark & 15, mark < MARK_FIXARRAY, depth);
    }
    if (mark < MARK_NIL) {
        return unpack_string(L, at, end, mark & 31);
    }
    if (mark == MARK_NIL) {
        lua.pushnil(L);
        return at;
    }
    if (mark == MARK_FALSE || mark == MARK_TRUE) {
        lua.pushboolean(L, mark == MARK_TRUE);
        return at;
    }
    int size = mark < MARK_FLOAT32 ? 0 : sizes[mark - MARK_FLOAT32];
    if (size == 0 || size > end - at) {
        return NULL;
    }
    double number;
    if (mark <= MARK_FLOAT64) {
        number = read_float(at, size, 0);
    } else {
        /* As in the Lua source, a uint 64 is read as a signed number. */
        int is_signed = mark >= MARK_UINT64 && mark <= MARK_INT64;
        number = read_integer(at, size, 0, is_signed);
    }
    at += size;
    if (mark >= MARK_ARRAY16) {
        return unpack_table(L, at, end, number, mark >= MARK_MAP16, depth);
    }
    if (mark >= MARK_STR8) {
        return unpack_string(L, at, end, number);
    }
    lua.pushnumber(L, number);
    return isnan(number) ? NULL : at;
}

/* msgpack_unpack(bytes): their only value, or nothing. */
static int msgpack_unpack(lua_State *L, Buffer *out)
{
    size_t size;
    Position data = (Position)short_string(L, 1, &size);
    return data != NULL && unpack_value(L, data, data + size, 0) == data + size;
}

#endif
