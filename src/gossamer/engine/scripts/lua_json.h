/* The fast paths of lua/cjson.lua: strictly valid JSON, and tables that are dense arrays or have only string keys. */
#ifndef LUA_JSON_H
#define LUA_JSON_H

#include <math.h>

#include "lua_tables.h"

enum {
    JSON_NULL = 2,
    JSON_DEPTH = 3
}; /* stack indexes of the arguments */

static int json_depth(lua_State *L)
{
    double depth = lua.tonumber(L, JSON_DEPTH);
    return depth < CODEC_DEPTH_MAX ? (int)depth : CODEC_DEPTH_MAX;
}

/* -- decoding: each function pushes a value and returns the position after it, or NULL. The text ends with a NUL. */

static const char *skip_spaces(const char *at)
{
    while (*at == ' ' || *at == '\n' || *at == '\t' || *at == '\r') {
        at++;
    }
    return at;
}

static int is_digit(char letter)
{
    return letter >= '0' && letter <= '9';
}

/* The code unit of the \uXXXX at `at`, or -1. */
static int code_unit(const char *at)
{
    int code = 0;
    if (at[0] != '\\' || at[1] != 'u') {
        return -1;
    }
    for (int i = 2; i < 6; i++) {
        int lower = at[i] | 32;
        if (!is_digit(at[i]) && (lower < 'a' || lower > 'f')) {
            return -1;
        }
        code = code * 16 + (is_digit(at[i]) ? at[i] - '0' : lower - 'a' + 10);
    }
    return code;
}

static int add_utf8(Buffer *out, int code)
{
    static const unsigned char leads[] = {0, 0xC0, 0xE0, 0xF0};
    int more = (code >= 0x80) + (code >= 0x800) + (code >= 0x10000); /* continuation bytes, of six bits each */
    int is_added = add_byte(out, leads[more] | (code >> (6 * more)));
    while (is_added && more > 0) {
        more--;
        is_added = add_byte(out, 0x80 | ((code >> (6 * more)) & 63));
    }
    return is_added;
}

/* Append what the escape sequence at `at` stands for. */
static const char *unescape(Buffer *out, const char *at)
{
    static const char letters[] = "\"\\/bfnrt";
    static const char meanings[] = "\"\\/\b\f\n\r\t";
    const char *letter = memchr(letters, at[1], sizeof letters - 1);
    if (letter != NULL) {
        return add_byte(out, meanings[letter - letters]) ? at + 2 : NULL;
    }
    int code = code_unit(at);
    if (code < 0) {
        return NULL;
    }
    at += 6;
    if (code >= 0xD800 && code < 0xE000) { /* a surrogate pair */
        int low = code_unit(at);
        if (code >= 0xDC00 || low < 0xDC00 || low > 0xDFFF) {
            return NULL;
        }
        code = (code - 0xD800) * 1024 + (low - 0xDC00) + 0x10000;
        at += 6;
    }
    return add_utf8(out, code) ? at : NULL;
}

/* `at` follows the opening quote. */
static const char *read_json_string(lua_State *L, Buffer *out, const char *at)
{
    size_t size = strcspn(at, "\"\\");
    if (at[size] == '"') {
        lua.pushlstring(L, at, size);
        return at + size + 1;
    }
    out->size = 0;
    for (;;) {
        if (at[size] == '\0' || !add(out, at, size)) {
            return NULL;
        }
        if (at[size] == '"') {
            break;
        }
        at = unescape(out, at + size);
        if (at == NULL) {
            return NULL;
        }
        size = strcspn(at, "\"\\");
    }
    lua.pushlstring(L, out->text, out->size);
    return at + size + 1;
}

static const char *read_json_number(lua_State *L, const char *start)
{
    const char *at = start + (*start == '-');
    if (!is_digit(at[0]) || (at[0] == '0' && is_digit(at[1]))) {
        return NULL;
    }
    double number = 0;
    double scale = 1;
    int digits = 0;
    for (; is_digit(*at); at++) {
        number = number * 10 + (*at - '0');
        digits++;
    }
    if (*at == '.') {
        at++;
        if (!is_digit(*at)) {
            return NULL;
        }
        for (; is_digit(*at); at++) {
            number = number * 10 + (*at - '0');
            digits++;
            scale *= 10;
        }
    }
    if (*at == 'e' || *at == 'E') {
        at += (at[1] == '+' || at[1] == '-') ? 2 : 1;
        const char *exponent = at;
        while (is_digit(*at)) {
            at++;
        }
        if (at == exponent || at - exponent > 3) {
            return NULL;
        }
    } else if (digits <= 15) { /* both operands are exact, so the quotient is correctly rounded */
        lua.pushnumber(L, (*start == '-' ? -number : number) / scale);
        return at;
    }
    if (digits > 100) {
        return NULL;
    }
    lua.pushlstring(L, start, (size_t)(at - start));
    number = lua.tonumber(L, -1);
    lua.settop(L, -2);
    lua.pushnumber(L, number);
    return at;
}

/* Also skips the colon after the key, and the spaces around it. */
static const char *read_json_key(lua_State *L, Buffer *out, const char *at)
{
    if (*at != '"') {
        return NULL;
    }
    at = read_json_string(L, out, at + 1);
    if (at == NULL) {
        return NULL;
    }
    at = skip_spaces(at);
    if (*at != ':') {
        return NULL;
    }
    return skip_spaces(at + 1);
}

static const char *read_json(lua_State *L, Buffer *out, const char *at, int depth_left);

/* `at` is at the opening bracket or brace. */
static const char *read_json_table(lua_State *L, Buffer *out, const char *at, int depth_left)
{
    int is_object = *at == '{';
    char closing = is_object ? '}' : ']';
    if (depth_left <= 0 || !lua.checkstack(L, CODEC_SLOTS)) {
        return NULL;
    }
    at = skip_spaces(at + 1);
    if (*at == closing) {
        lua.createtable(L, 0, 0);
        return at + 1;
    }
    lua.createtable(L, is_object ? 0 : 4, is_object ? 8 : 0);
    for (int count = 1;; count++) {
        if (is_object) {
            at = read_json_key(L, out, at);
            if (at == NULL) {
                return NULL;
            }
        }
        at = read_json(L, out, at, depth_left - 1);
        if (at == NULL) {
            return NULL;
        }
        if (is_object) {
            lua.rawset(L, -3);
        } else {
            lua.rawseti(L, -2, count);
        }
        at = skip_spaces(at);
        if (*at != ',') {
            return *at == closing ? at + 1 : NULL;
        }
        at = skip_spaces(at + 1);
    }
}

static const char *read_json(lua_State *L, Buffer *out, const char *at, int depth_left)
{
    switch (*at) {
    case '"':
        return read_json_string(L, out, at + 1);
    case '{':
    case '[':
        return read_json_table(L, out, at, depth_left);
    case 't':
        lua.pushboolean(L, 1);
        return strncmp(at, "true", 4) == 0 ? at + 4 : NULL;
    case 'f':
        lua.pushboolean(L, 0);
        return strncmp(at, "false", 5) == 0 ? at + 5 : NULL;
    case 'n':
        lua.pushvalue(L, JSON_NULL);
        return strncmp(at, "null", 4) == 0 ? at + 4 : NULL;
    }
    return read_json_number(L, at);
}

/* json_decode(text, null, depth limit): the value, or nothing. */
static int json_decode(lua_State *L, Buffer *out)
{
    size_t size;
    const char *text = short_string(L, 1, &size);
    const char *end = text == NULL ? NULL : read_json(L, out, skip_spaces(text), json_depth(L));
    finish_buffer(L, out, 0);
    return end != NULL && skip_spaces(end) == text + size;
}

/* -- encoding: each function returns 0 for what it leaves to the Lua source. */

static int add_json_string(Buffer *out, const char *text, size_t size)
{
    /* By byte: the letter after the backslash, or 0 for a byte that stands for itself. */
    /* clang-format off */
    static const char escapes[256] = {
        'u', 'u', 'u', 'u', 'u', 'u', 'u', 'u', 'b', 't', 'n', 'u', 'f', 'r', 'u', 'u',
        'u', 'u', 'u', 'u', 'u', 'u', 'u', 'u', 'u', 'u', 'u', 'u', 'u', 'u', 'u', 'u',
        ['"'] = '"', ['/'] = '/', ['\\'] = '\\', [127] = 'u',
    };
    /* clang-format on */
    if (out->size + size > CODEC_BYTES_MAX || !add_byte(out, '"')) {
        return 0;
    }
    size_t copied = 0;
    for (size_t i = 0; i < size; i++) {
        unsigned char code = (unsigned char)text[i];
        if (escapes[code] == 0) {
            continue;
        }
        char escape[] = {'\\', escapes[code], '0', '0', (char)('0' + (code >> 4)), "0123456789abcdef"[code & 15]};
        if (!add(out, text + copied, i - copied) || !add(out, escape, escapes[code] == 'u' ? 6 : 2)) {
            return 0;
        }
        copied = i + 1;
    }
    return add(out, text + copied, size - copied) && add_byte(out, '"');
}

static int add_json_number(lua_State *L, Buffer *out, double number)
{
    if (!isfinite(number)) {
        return 0;
    }
    if (fabs(number) < 1e14 && number == (double)(long long)number && (number != 0 || !signbit(number))) {
        char buffer[DIGITS_MAX];
        char *digits = digits_of((long long)number, buffer);
        return add(out, digits, (size_t)(buffer + DIGITS_MAX - digits));
    }
    size_t size;
    lua.pushnumber(L, number);
    const char *text = lua.tolstring(L, -1, &size);
    int is_added = add(out, text, size);
    lua.settop(L, -2);
    return is_added;
}

static int add_json(lua_State *L, Buffer *out, int index, int depth_left);

static int add_json_table(lua_State *L, Buffer *out, int table, int depth_left)
{
    Shape shape;
    int top = lua.gettop(L);
    /* A metatable may mark the table as an array. */
    if (depth_left <= 0 || lua.getmetatable(L, table) || !shape_of(L, table, &shape)) {
        return 0;
    }
    int is_array = shape.fields == NULL && shape.count > 0;
    if (!add_byte(out, is_array ? '[' : '{')) {
        return 0;
    }
    for (int i = 0; i < shape.count; i++) {
        if (out->size > CODEC_BYTES_MAX || (i > 0 && !add_byte(out, ','))) {
            return 0;
        }
        if (is_array) {
            lua.rawgeti(L, table, i + 1);
        } else if (!add_json_string(out, shape.fields[i].name, shape.fields[i].size) || !add_byte(out, ':')) {
            return 0;
        }
        if (!add_json(L, out, is_array ? top + 1 : shape.fields[i].value, depth_left - 1)) {
            return 0;
        }
        if (is_array) {
            lua.settop(L, top);
        }
    }
    lua.settop(L, top);
    return add_byte(out, is_array ? ']' : '}');
}

static int add_json(lua_State *L, Buffer *out, int index, int depth_left)
{
    switch (lua.type(L, index)) {
    case TYPE_STRING: {
        size_t size;
        const char *text = lua.tolstring(L, index, &size);
        return add_json_string(out, text, size);
    }
    case TYPE_NUMBER:
        return add_json_number(L, out, lua.tonumber(L, index));
    case TYPE_BOOLEAN:
        return lua.toboolean(L, index) ? add(out, "true", 4) : add(out, "false", 5);
    case TYPE_TABLE:
        return add_json_table(L, out, index, depth_left);
    }
    return lua.rawequal(L, index, JSON_NULL) && add(out, "null", 4);
}

/* json_encode(value, null, depth limit): the text, or nothing. */
static int json_encode(lua_State *L, Buffer *out)
{
    return finish_buffer(L, out, add_json(L, out, 1, json_depth(L)));
}

#endif
