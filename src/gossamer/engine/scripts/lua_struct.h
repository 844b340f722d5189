/* The fast paths of lua/struct.lua: formats without alignment, and integers of up to 8 bytes. */
#ifndef LUA_STRUCT_H
#define LUA_STRUCT_H

#include <float.h>
#include <math.h>

#include "lua_tables.h"

enum {
    FORMAT_BYTES_MAX = 200
};

typedef struct {
    const char *at, *end;
    int is_little;
    char letter; /* of the current option */
    int size;
} Format;

static int open_format(lua_State *L, Format *format)
{
    size_t size;
    *format = (Format){.at = short_string(L, 1, &size), .is_little = 1};
    if (format->at == NULL || size > FORMAT_BYTES_MAX) {
        return 0;
    }
    format->end = format->at + size;
    return 1;
}

/* Move to the next option that stands for bytes. Returns 1, 0 at the end, or -1 for one that is left to Lua. */
static int next_option(Format *format)
{
    while (format->at < format->end) {
        char letter = format->letter = *format->at++;
        switch (letter) {
        case '<':
        case '=':
        case '>':
            format->is_little = letter != '>';
            continue;
        case ' ':
            continue;
        case 's':
            format->size = 0;
            return 1;
        case 'b':
        case 'B':
        case 'x':
            format->size = 1;
            return 1;
        case 'h':
        case 'H':
            format->size = 2;
            return 1;
        case 'f':
            format->size = 4;
            return 1;
        case 'l':
        case 'L':
        case 'T':
        case 'd':
            format->size = 8;
            return 1;
        case 'i':
        case 'I':
        case 'c':
            break;
        default:
            return -1;
        }
        const char *digits = format->at;
        int size = 0;
        while (*format->at >= '0' && *format->at <= '9' && size <= CODEC_BYTES_MAX) {
            size = size * 10 + (*format->at++ - '0');
        }
        format->size = format->at > digits ? size : letter == 'c' ? 1 : 4;
        return (letter == 'c' ? size <= CODEC_BYTES_MAX : format->size >= 1 && format->size <= 8) ? 1 : -1;
    }
    return 0;
}

static int pack_option(lua_State *L, Buffer *out, const Format *format, int place)
{
    if (format->letter == 's' || format->letter == 'c') {
        size_t size;
        const char *text = short_string(L, place, &size);
        if (text == NULL || size < (size_t)format->size || out->size > CODEC_BYTES_MAX) {
            return 0;
        }
        return add(out, text, format->size > 0 ? (size_t)format->size : size + (format->letter == 's'));
    }
    if (lua.type(L, place) != TYPE_NUMBER) {
        return 0;
    }
    double number = lua.tonumber(L, place);
    if (format->letter == 'f' || format->letter == 'd') {
        return fabs(number) <= (format->letter == 'f' ? FLT_MAX : DBL_MAX) &&
               add_bits(out, bits_of_float(number, format->size), format->size, format->is_little);
    }
    return fabs(number) < 0x1p53 && add_bits(out, (uint64_t)(int64_t)number, format->size, format->is_little);
}

/* struct_pack(format, value, ...): the bytes, or nothing. */
static int struct_pack(lua_State *L, Buffer *out)
{
    Format format;
    int count = lua.gettop(L), place = 2, status;
    if (!open_format(L, &format)) {
        return 0;
    }
    while ((status = next_option(&format)) > 0) {
        if (!(format.letter == 'x' ? add_byte(out, 0) : place <= count && pack_option(L, out, &format, place++))) {
            break;
        }
    }
    return finish(L, out, status == 0);
}

/* struct_unpack(format, bytes[, position]): an array of the values and the next position, or nothing. */
static int struct_unpack(lua_State *L, Buffer *out)
{
    Format format;
    size_t total;
    int count = 0, status;
    lua.settop(L, 3);
    const char *data = short_string(L, 2, &total);
    double first = lua.type(L, 3) == TYPE_NIL ? 1 : lua.type(L, 3) == TYPE_NUMBER ? lua.tonumber(L, 3) : 0;
    if (data == NULL || !open_format(L, &format) || !(first >= 1 && first <= total + 1.0) || first != (int)first) {
        return 0;
    }
    size_t at = (size_t)first - 1;
    double previous = -1; /* the last value, if it is a number */
    lua.createtable(L, 4, 0);
    while ((status = next_option(&format)) > 0) {
        char letter = format.letter;
        size_t size = (size_t)format.size;
        if (letter == 'c' && size == 0) {
            if (!(previous >= 0 && previous <= total)) {
                return 0;
            }
            size = (size_t)previous;
            count--;
        } else if (letter == 's') {
            size = strlen(data + at) + 1;
        }
        if (size > total - at) {
            return 0;
        }
        const unsigned char *bytes = (const unsigned char *)data + at;
        at += size;
        if (letter == 'x') {
            continue;
        }
        if (letter == 'c' || letter == 's') {
            lua.pushlstring(L, (const char *)bytes, size - (letter == 's'));
            previous = -1;
        } else {
            previous = letter == 'f' || letter == 'd'
                           ? read_float(bytes, format.size, format.is_little)
                           : read_integer(bytes, format.size, format.is_little, letter >= 'a');
            if (isnan(previous)) {
                return 0;
            }
            lua.pushnumber(L, previous);
        }
        lua.rawseti(L, 4, ++count);
    }
    lua.pushnumber(L, (double)at + 1);
    lua.rawseti(L, 4, count + 1);
    return status == 0;
}

#endif
