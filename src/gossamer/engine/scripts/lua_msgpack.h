/* The fast paths of lua/cmsgpack.lua: one complete value, and tables that are dense arrays or have only string keys. */
#ifndef LUA_MSGPACK_H
#define LUA_MSGPACK_H

#include <float.h>
#include <math.h>

#include "lua_tables.h"

enum {
    MSGPACK_NESTED_MAX = 16,
    MSGPACK_ROOM_MAX = 64
}; /* NESTED_MAX and ROOM_MAX of the Lua source */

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
        int size = isinf(number) || (fabs(number) <= FLT_MAX && (float)number == number) ? 4 : 8;
        return add_marked(out, size == 4 ? 0xCA : 0xCB, bits_of_float(number, size), size);
    }
    int64_t whole = (int64_t)number;
    if (whole >= -32 && whole <= 127) {
        return add_byte(out, (int)whole);
    }
    int power = whole > 0 ? (whole > UINT8_MAX) + (whole > UINT16_MAX) + (whole > UINT32_MAX)
                          : (whole < INT8_MIN) + (whole < INT16_MIN) + (whole < INT32_MIN);
    return add_marked(out, (whole > 0 ? 0xCC : 0xD0) + power, (uint64_t)whole, 1 << power);
}

static int pack_string(Buffer *out, const char *text, size_t size)
{
    int power = (size > UINT8_MAX) + (size > UINT16_MAX);
    if (out->size + size > CODEC_BYTES_MAX) {
        return 0;
    }
    return (size < 32 ? add_byte(out, 0xA0 + (int)size) : add_marked(out, 0xD9 + power, size, 1 << power)) &&
           add(out, text, size);
}

static int pack_value(lua_State *L, Buffer *out, int place, int depth);

static int pack_table(lua_State *L, Buffer *out, int table, int depth)
{
    Shape shape;
    int top = lua.gettop(L);
    if (!shape_of(L, table, &shape)) {
        return 0;
    }
    int is_array = shape.fields == NULL, is_long = shape.count > UINT16_MAX;
    if (!(shape.count <= 15
              ? add_byte(out, (is_array ? 0x90 : 0x80) + shape.count)
              : add_marked(out, (is_array ? 0xDC : 0xDE) + is_long, (uint64_t)shape.count, 2 << is_long))) {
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

static int pack_value(lua_State *L, Buffer *out, int place, int depth)
{
    switch (lua.type(L, place)) {
    case TYPE_STRING: {
        size_t size;
        const char *text = lua.tolstring(L, place, &size);
        return pack_string(out, text, size);
    }
    case TYPE_NUMBER:
        return pack_number(out, lua.tonumber(L, place));
    case TYPE_BOOLEAN:
        return add_byte(out, lua.toboolean(L, place) ? 0xC3 : 0xC2);
    case TYPE_TABLE:
        if (depth < MSGPACK_NESTED_MAX) {
            return pack_table(L, out, place, depth);
        }
    }
    return add_byte(out, 0xC0);
}

/* msgpack_pack(value, ...): the bytes, or nothing. */
static int msgpack_pack(lua_State *L, Buffer *out)
{
    int count = lua.gettop(L), is_complete = 1;
    for (int place = 1; is_complete && place <= count; place++) {
        is_complete = pack_value(L, out, place, 0);
    }
    return finish(L, out, is_complete);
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
        if (is_map && ((at = unpack_value(L, at, end, depth + 1)) == NULL || lua.type(L, -1) == TYPE_NIL)) {
            return NULL;
        }
        if ((at = unpack_value(L, at, end, depth + 1)) == NULL) {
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
    /* The size of the number that follows each of the marks 0xCA to 0xDF; 0: an extension type. */
    static const unsigned char sizes[] = {4, 8, 1, 2, 4, 8, 1, 2, 4, 8, 0, 0, 0, 0, 0, 1, 2, 4, 2, 4, 2, 4};
    if (at == end) {
        return NULL;
    }
    int mark = *at++;
    if (mark <= 0x7F || mark >= 0xE0) {
        lua.pushnumber(L, mark <= 0x7F ? mark : mark - 256);
        return at;
    }
    if (mark <= 0x9F) {
        return unpack_table(L, at, end, mark & 15, mark <= 0x8F, depth);
    }
    if (mark <= 0xBF) {
        return unpack_string(L, at, end, mark & 31);
    }
    if (mark == 0xC0) {
        lua.pushnil(L);
        return at;
    }
    if (mark == 0xC2 || mark == 0xC3) {
        lua.pushboolean(L, mark == 0xC3);
        return at;
    }
    int size = mark < 0xCA ? 0 : sizes[mark - 0xCA];
    if (size == 0 || size > end - at) {
        return NULL;
    }
    double number = mark <= 0xCB ? read_float(at, size, 0) : read_integer(at, size, 0, mark >= 0xCF && mark <= 0xD3);
    at += size;
    if (mark >= 0xDC) {
        return unpack_table(L, at, end, number, mark >= 0xDE, depth);
    }
    if (mark >= 0xD9) {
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
