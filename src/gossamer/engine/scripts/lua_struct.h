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

typedef enum {
    OPTION_FOR_LUA = -1,
    FORMAT_ENDED,
    OPTION_FOUND
} OptionStatus;

/* Move to the next option that stands for bytes. */
static OptionStatus next_option(Format *format)
{
    while (format->at < format->end) {
        char letter = *format->at++;
        format->letter = letter;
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
            return OPTION_FOUND;
        case 'b':
        case 'B':
        case 'x':
            format->size = 1;
            return OPTION_FOUND;
        case 'h':
        case 'H':
            format->size = 2;
            return OPTION_FOUND;
        case 'f':
            format->size = 4;
            return OPTION_FOUND;
        case 'l':
        case 'L':
        case 'T':
        case 'd':
            format->size = 8;
            return OPTION_FOUND;
        case 'i':
        case 'I':
        case 'c':
            break;
        default:
            return OPTION_FOR_LUA;
        }
        const char *digits = format->at;
        int size = 0;
        while (*format->at >= '0' && *format->at <= '9' && size <= CODEC_BYTES_MAX) {
            size = size * 10 + (*format->at - '0');
            format->at++;
        }
        int has_size = format->at > digits;
        if (letter == 'c') {
            format->size = has_size ? size : 1;
            return size <= CODEC_BYTES_MAX ? OPTION_FOUND : OPTION_FOR_LUA;
        }
        format->size = has_size ? size : 4;
        return (format->size >= 1 && format->size <= 8) ? OPTION_FOUND : OPTION_FOR_LUA;
    }
    return FORMAT_ENDED;
}

static int pack_option(lua_State *L, Buffer *out, const Format *format, int index)
{
    if (format->letter == 's' || format->letter == 'c') {
        size_t size;
        const char *text = short_string(L, index, &size);
        if (text == NULL || size < (size_t)format->size || out->size > CODEC_BYTES_MAX) {
            return 0;
        }
        size_t whole_size = size + (format->letter == 's'); /* 's' includes the terminating NUL */
        return add(out, text, format->size > 0 ? (size_t)format->size : whole_size);
    }
    if (lua.type(L, index) != TYPE_NUMBER) {
        return 0;
    }
    double number = lua.tonumber(L, index);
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
    int count = lua.gettop(L);
    int index = 2;
    if (!open_format(L, &format)) {
        return 0;
    }
    for (;;) {
        OptionStatus status = next_option(&format);
        if (status != OPTION_FOUND) {
            return finish_buffer(L, out, status == FORMAT_ENDED);
        }
        int is_added;
        if (format.letter == 'x') {
            is_added = add_byte(out, 0);
        } else {
            is_added = index <= count && pack_option(L, out, &format, index);
            index++;
        }
        if (!is_added) {
            return finish_buffer(L, out, 0);
        }
    }
}

/* struct_unpack(format, bytes[, position]): an array of the values and the next position, or nothing. */
static int struct_unpack(lua_State *L, Buffer *out)
{
    Format format;
    size_t total;
    int count = 0;
    lua.settop(L, 3);
    const char *data = short_string(L, 2, &total);
    double first = 0; /* a position of another type is left to Lua */
    if (lua.type(L, 3) == TYPE_NIL) {
        first = 1;
    } else if (lua.type(L, 3) == TYPE_NUMBER) {
        first = lua.tonumber(L, 3);
    }
    if (data == NULL || !open_format(L, &format) || !(first >= 1 && first <= total + 1.0) || first != (int)first) {
        return 0;
    }
    size_t at = (size_t)first - 1;
    double previous = -1; /* the last value, if it is a number */
    lua.createtable(L, 4, 0);
    OptionStatus status;
    for (;;) {
        status = next_option(&format);
        if (status != OPTION_FOUND) {
            break;
        }
        char letter = format.letter;
        size_t size = (size_t)format.size;
        if (letter == 'c' && size == 0) { /* the previous value is the length, and is replaced by the string */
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
            if (letter == 'f' || letter == 'd') {
                previous = read_float(bytes, format.size, format.is_little);
            } else {
                int is_signed = letter >= 'a';
                previous = read_integer(bytes, format.size, format.is_little, is_signed);
            }
            if (isnan(previous)) {
                return 0;
            }
            lua.pushnumber(L, previous);
        }
        count++;
        lua.rawseti(L, 4, count);
    }
    lua.pushnumber(L, (double)at + 1);
    lua.rawseti(L, 4, count + 1);
    return status == FORMAT_ENDED;
}

#endif
