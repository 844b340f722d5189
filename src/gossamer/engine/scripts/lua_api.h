/* The part of Lua's C API used by lua_bridge.c and its headers. lupa ships no header, so the symbols are looked up
   in its shared library. */
#ifndef LUA_API_H
#define LUA_API_H

#include <stddef.h>

typedef struct lua_State lua_State;
typedef int (*lua_CFunction)(lua_State *L);
typedef void *(*lua_Alloc)(void *owner, void *block, size_t old_size, size_t new_size);
typedef void (*lua_Hook)(lua_State *L, void *record);

enum {
    REGISTRY = -10000,
    FIRST_UPVALUE = -10003,
    SECOND_UPVALUE = -10004
};
enum {
    TYPE_NIL = 0,
    TYPE_BOOLEAN = 1,
    TYPE_NUMBER = 3,
    TYPE_STRING = 4,
    TYPE_TABLE = 5
};
enum {
    GC_COLLECT = 2,
    GC_COUNT = 3,
    HOOK_COUNT = 8,
    ALL_RESULTS = -1
};

/* Lua 5.1's C API, which LuaJIT also provides. */
#define LUA_FUNCTIONS(API) \
    API(int, checkstack, (lua_State *, int)) \
    API(int, error, (lua_State *)) \
    API(int, gc, (lua_State *, int, int)) \
    API(lua_Alloc, getallocf, (lua_State *, void **)) \
    API(lua_Hook, gethook, (lua_State *)) \
    API(int, gethookmask, (lua_State *)) \
    API(int, getmetatable, (lua_State *, int)) \
    API(int, gettop, (lua_State *)) \
    API(int, next, (lua_State *, int)) \
    API(int, pcall, (lua_State *, int, int, int)) \
    API(int, rawequal, (lua_State *, int, int)) \
    API(int, sethook, (lua_State *, lua_Hook, int, int)) \
    API(int, toboolean, (lua_State *, int)) \
    API(int, type, (lua_State *, int)) \
    API(double, tonumber, (lua_State *, int)) \
    API(const char *, tolstring, (lua_State *, int, size_t *)) \
    API(size_t, objlen, (lua_State *, int)) \
    API(void *, newuserdata, (lua_State *, size_t)) \
    API(void *, touserdata, (lua_State *, int)) \
    API(void, call, (lua_State *, int, int)) \
    API(void, createtable, (lua_State *, int, int)) \
    API(void, pushboolean, (lua_State *, int)) \
    API(void, pushcclosure, (lua_State *, lua_CFunction, int)) \
    API(void, pushlstring, (lua_State *, const char *, size_t)) \
    API(void, pushnil, (lua_State *)) \
    API(void, pushnumber, (lua_State *, double)) \
    API(void, pushvalue, (lua_State *, int)) \
    API(void, rawgeti, (lua_State *, int, int)) \
    API(void, rawset, (lua_State *, int)) \
    API(void, rawseti, (lua_State *, int, int)) \
    API(void, setallocf, (lua_State *, lua_Alloc, void *)) \
    API(void, setfield, (lua_State *, int, const char *)) \
    API(void, settop, (lua_State *, int))

#define DECLARED(result, name, arguments) result(*name) arguments;
static struct {
    LUA_FUNCTIONS(DECLARED)
    int (*ref)(lua_State *, int);
} lua;

#endif
