-- The script sandbox: the globals that scripts see, their calls to the server, and the conversion of their results
-- to replies.
--
-- Runs once per runtime. It takes the host's (Python's) functions as arguments and returns the functions that the
-- host calls. Host functions live in upvalues of this chunk, and scripts have no `debug` library, so they cannot
-- reach a host object. A host function never raises: it returns RESP bytes, with errors as error replies. The
-- global table and the libraries are reached through read-only proxies.
--
-- Invariants: a script's changes to shared tables do not outlive it; every way to compile text yields a function
-- whose globals are the proxy; bytecode is always rejected. JIT-compiled code would not run the watchdog hook, so
-- only the libraries in this directory are compiled, and they report their work (bounds.worked).

jit.off(true, true)
-- Nested values are handled recursively: make the JIT unroll deeper than by default, and compile each value type
-- sooner.
jit.opt.start("callunroll=12", "recunroll=3", "hotloop=30", "hotexit=4", "tryside=20", "maxsnap=1000", "maxtrace=4000")
jit.opt.start("sizemcode=256", "maxmcode=4096") -- KB
local no_machine_code = jit.off
local decode, encode, fits, error_text, print_doubles_with, -- from replies.lua
  bounds, -- from bounds.lua
  memory_max_bytes, verdicts, -- error messages, indexed by host_tick's result
  host_source, host_call, host_call_many, host_call_joined, host_log, host_sha1, host_tick, host_acl, host_setresp, host_set_repl, host_register,
  host_accepts, host_double_text,
  constants, for_functions,
  bridge_call, bridge_pcall, bridge_encode, breathe, bridge, codecs = ... -- from lua_bridge.c; false if not built
local error, next, pcall, rawget, rawset, select, setmetatable, tonumber, tostring, type, xpcall =
  error, next, pcall, rawget, rawset, select, setmetatable, tonumber, tostring, type, xpcall
local setfenv, loadstring, getinfo, sethook = setfenv, loadstring, debug.getinfo, debug.sethook
local byte, find, format, gmatch, sub = string.byte, string.find, string.format, string.gmatch, string.sub
local concat, floor, unpack = table.concat, math.floor, unpack
local co_create, co_resume = coroutine.create, coroutine.resume
local count_memory, used_kb = collectgarbage, gcinfo

local is_luajit, originals = originals == nil, originals or {} -- from lua51.lua

local INSTRUCTIONS = 20000 -- between clock checks
local READ_ONLY = "Attempt to modify a readonly table"
local ARGUMENTS = "ERR wrong number or type of arguments"
local GLUE = "@gossamer"

-- The host pushes values onto Lua's stack where errors cannot be caught, so it is called only while memory is in
-- reserve.
local memory_max_kb = memory_max_bytes / 1024
local is_ended = false -- the running script must be aborted
local script_protocol = 2 -- what redis.setresp chose
local function keep_reserve(more_bytes)
  local most_kb = memory_max_kb - (more_bytes or 0) / 1024
  if used_kb() > most_kb then
    count_memory("collect")
    if used_kb() > most_kb then
      error("not enough memory", 0)
    end
  end
end

print_doubles_with(function(number)
  keep_reserve()
  return host_double_text(number)
end)

local function release_has(feature)
  return find(constants, "has:" .. feature, 1, true) ~= nil
end

-- Read-only tables --------------------------------------------------------------------------------------------

local proxied = {} -- proxy -> the real table
bounds.protected = proxied

local function deny()
  error(READ_ONLY, 2)
end

local function refuse()
  error(READ_ONLY, 0)
end

local function protect(real)
  local proxy = setmetatable({}, { __index = real, __newindex = deny, __metatable = false })
  proxied[proxy] = real
  return proxy
end

local function expect_table(value, name, count)
  if type(value) ~= "table" then
    local got = count == 0 and "no value" or type(value)
    error(format("bad argument #1 to '%s' (table expected, got %s)", name, got), 3)
  end
end

-- Globals -----------------------------------------------------------------------------------------------------

local sandbox = {} -- the globals of every script
local globals_metatable = {
  __index = sandbox,
  __newindex = deny,
  __metatable = protect({}),
}
local globals = setmetatable({}, globals_metatable)
proxied[globals] = sandbox
local strict = {
  __index = function(_, name)
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end,
}
setmetatable(sandbox, strict)

for _, name in ipairs({
  "assert", "error", "gcinfo", "getmetatable", "ipairs", "rawequal", "select", "tonumber", "type", "_VERSION",
}) do
  sandbox[name] = originals[name] or _G[name]
end
if is_luajit then
  sandbox.tonumber = bounds.conversions.tonumber
end
sandbox._G = globals
sandbox.collectgarbage, sandbox.tostring, sandbox.unpack = bounds.collectgarbage, bounds.tostring, bounds.unpack

function sandbox.next(t, key)
  expect_table(t, "next", 1)
  return next(proxied[t] or t, key)
end

function sandbox.pairs(...)
  local t = ...
  if type(t) ~= "table" then
    expect_table(t, "pairs", select("#", ...))
  end
  local real = proxied[t]
  if real == nil then
    return next, t, nil
  end
  return function(_, key)
    return next(real, key)
  end, t, nil
end

function sandbox.rawget(t, key)
  expect_table(t, "rawget", 1)
  return rawget(proxied[t] or t, key)
end

function sandbox.rawset(t, key, value)
  expect_table(t, "rawset", 1)
  if proxied[t] then
    refuse()
  end
  return rawset(t, key, value)
end

function sandbox.setmetatable(...)
  local t, metatable = ...
  expect_table(t, "setmetatable", select("#", ...))
  if proxied[t] then
    refuse()
  end
  if metatable ~= nil and type(metatable) ~= "table" or select("#", ...) < 2 then
    error("bad argument #2 to 'setmetatable' (nil or table expected)", 2)
  end
  return setmetatable(t, metatable)
end

local function caught(ok, problem, ...)
  if not ok and type(problem) == "table" and type(rawget(problem, "err")) == "string" then
    return false, problem.err
  end
  return ok, problem, ...
end

function sandbox.pcall(...)
  if select("#", ...) == 0 then
    error("bad argument #1 to 'pcall' (value expected)", 2)
  end
  return caught(pcall(...))
end

-- Skip the error handler when a script is being aborted: Lua would call it inside the hook, where it cannot be
-- interrupted.
function sandbox.xpcall(...)
  local body, handler = ...
  if select("#", ...) < 2 then
    error("bad argument #2 to 'xpcall' (value expected)", 2)
  end
  return (originals.xpcall or xpcall)(body, function(problem)
    if is_ended then
      return problem
    end
    return handler(problem)
  end)
end

-- Compile text that the host has checked with Lua 5.1 and rewritten for LuaJIT.
local function compile_checked(text, name)
  local made, problem = loadstring(text, name)
  if made then
    setfenv(made, globals)
    no_machine_code(made, true)
  end
  return made, problem
end

-- The host returns the text to compile, or false if it is unchanged.
local function compile(text, name, is_main)
  -- The parser reads a chunk name up to a NUL and keeps no reference to it: `name` protects it from the garbage
  -- collector.
  local zero = find(name, "\0", 1, true)
  if zero then
    name = sub(name, 1, zero - 1)
  end
  keep_reserve(#text)
  local respelled, problem = host_source(text, name, is_main or false)
  if problem then
    return nil, problem
  end
  return compile_checked(respelled or text, name)
end

function sandbox.loadstring(text, name)
  if type(text) ~= "string" and type(text) ~= "number" then
    local got = text == nil and "no value" or type(text)
    error(format("bad argument #1 to 'loadstring' (string expected, got %s)", got), 2)
  end
  text = tostring(text)
  return compile(text, name and tostring(name) or text)
end

function sandbox.load(reader, name)
  if type(reader) ~= "function" then
    local got = reader == nil and "no value" or type(reader)
    error(format("bad argument #1 to 'load' (function expected, got %s)", got), 2)
  end
  local pieces = {}
  while true do
    local piece = reader()
    if #pieces == 0 and type(piece) == "string" and byte(piece, 1) == 27 then
      return nil, "attempt to load byte code" -- check now: the pieces may never end
    end
    if piece == nil or piece == "" then
      break
    end
    if type(piece) ~= "string" then
      return nil, "reader function must return a string"
    end
    pieces[#pieces + 1] = piece
  end
  return compile(concat(pieces), name and tostring(name) or "=(load)")
end

-- Libraries ---------------------------------------------------------------------------------------------------

local function copy(library, without)
  local result = {}
  for name, value in next, library do
    result[name] = value
  end
  for _, name in ipairs(without or {}) do
    result[name] = nil
  end
  return result
end

local function expect_lua_function(body, name)
  if type(body) ~= "function" or getinfo(body, "S").what == "C" then
    error(format("bad argument #1 to '%s' (Lua function expected)", name), 3)
  end
end

if not is_luajit then -- in Lua 5.1 each coroutine has its own hook, which counts from zero
  local plain_resume, status = co_resume, coroutine.status
  local function unwatch(thread, ...)
    sethook(thread)
    if is_ended then
      bounds.check()
    end
    return ...
  end
  function co_resume(thread, ...)
    if status(thread) ~= "suspended" then
      return plain_resume(thread)
    end
    bounds.worked(INSTRUCTIONS)
    sethook(thread, bounds.check, "", INSTRUCTIONS)
    return unwatch(thread, plain_resume(thread, ...))
  end
end

local function resume(thread, ...)
  if not bounds.enter() then
    return false, "C stack overflow"
  end
  return bounds.leave(co_resume(thread, ...))
end

local coroutine_library = copy(coroutine, { "isyieldable" })
function coroutine_library.create(...)
  local body = ...
  expect_lua_function(body, "create")
  return co_create(body)
end

function coroutine_library.resume(...)
  local thread = ...
  if type(thread) ~= "thread" then
    error("bad argument #1 to 'resume' (coroutine expected)", 2)
  end
  return resume(...)
end

local function resumed(ok, ...)
  if ok then
    return ...
  end
  local problem = ...
  error(problem, 0)
end

function coroutine_library.wrap(...)
  local body = ...
  expect_lua_function(body, "wrap")
  local thread = co_create(body)
  return function(...)
    return resumed(resume(thread, ...))
  end
end

local function bounded(library, own)
  local result = copy(library)
  for name, value in next, own do
    result[name] = value
  end
  return protect(result)
end

sandbox.string = bounded(string, bounds.string)
sandbox.table = bounded(copy(table, { "move" }), bounds.table)
sandbox.coroutine = protect(coroutine_library)

local string_metatable = getmetatable("")
string_metatable.__index = sandbox.string
string_metatable.__metatable = protect({ __index = sandbox.string })

-- The server --------------------------------------------------------------------------------------------------

local function raise(bytes)
  error({ err = sub(bytes, 2, -3), ignore_error_stats_update = true })
end

-- More arguments than this would overflow the stack together with the bridge's own values, so they are passed in a
-- table.
local ARGUMENTS_MAX = 7900

-- Passing arguments one by one gets slower per argument as their number grows; beyond this many, they are joined
-- into one string.
local SINGLE_MAX = 12

local function call_with_many(count, ...)
  local words = { ... }
  for i = 1, count do
    if type(words[i]) ~= "string" then
      if count > ARGUMENTS_MAX then
        return host_call_many(words)
      end
      return host_call(...)
    end
  end
  local reply, is_status = host_call_joined(concat(words, "\0"), count)
  if reply == nil then -- an argument contains a NUL itself
    return host_call_many(words)
  end
  return reply, is_status
end

-- The host returns the most common replies as ready Lua values. Otherwise it returns a status text and true, or
-- RESP bytes and false.
local function call(...)
  if used_kb() > memory_max_kb then
    keep_reserve()
  end
  local reply, is_status
  local count = select("#", ...)
  if count > SINGLE_MAX then
    reply, is_status = call_with_many(count, ...)
  else
    reply, is_status = host_call(...)
  end
  if is_status == nil then
    return reply
  elseif is_status then
    return { ok = reply }
  elseif byte(reply, 1) == 45 then
    raise(reply)
  end
  return (decode(reply, 1))
end

local function protected_call(...)
  keep_reserve()
  local reply, is_status
  local count = select("#", ...)
  if count > SINGLE_MAX then
    reply, is_status = call_with_many(count, ...)
  else
    reply, is_status = host_call(...)
  end
  if is_status == nil then
    return reply
  elseif is_status then
    return { ok = reply }
  end
  return (decode(reply, 1))
end

local debugger -- from debugger.lua, during a session

local server = { LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3 }
server.REPL_NONE, server.REPL_AOF, server.REPL_SLAVE, server.REPL_REPLICA, server.REPL_ALL = 0, 1, 2, 2, 3

server.call = bridge_call or call
server.pcall = bridge_pcall or protected_call

local function checked(bytes) -- checks the result of a minor host function
  if byte(bytes, 1) == 45 then
    raise(bytes)
  end
  return (decode(bytes, 1))
end

function server.sha1hex(...)
  if select("#", ...) ~= 1 then
    error({ err = "ERR wrong number of arguments" })
  end
  local text = ...
  keep_reserve()
  return host_sha1(type(text) == "number" and tostring(text) or type(text) == "string" and text or "")
end

function server.log(...)
  local level = tonumber((...))
  if select("#", ...) < 2 then
    error({ err = "ERR " .. (server.SERVER_NAME and "server" or "redis") .. ".log() requires two arguments or more." })
  elseif not level then
    error({ err = "ERR First argument must be a number (log level)." })
  elseif not (level > -1 and level < 4) then
    error({ err = "ERR Invalid " .. gmatch(constants, "level_word:(%a+)")() .. " level." })
  end
  local words = {}
  for i = 2, select("#", ...) do
    local word = select(i, ...)
    if type(word) == "string" or type(word) == "number" then
      words[#words + 1] = tostring(word)
    end
  end
  keep_reserve()
  host_log(level < 0 and 0 or floor(level), concat(words, " "))
end

local function single_field(name, ...)
  local text = ...
  if select("#", ...) ~= 1 or type(text) ~= "string" then
    return { err = ARGUMENTS }
  end
  return { [name] = text }
end

function server.error_reply(...)
  local text = ...
  if select("#", ...) ~= 1 or type(text) ~= "string" then
    return { err = ARGUMENTS }
  end
  text = error_text(text)
  if sub(text, 1, 1) == "-" then
    text = sub(text, 2)
  end
  if not find(text, " ", 1, true) then
    text = "ERR " .. text
  end
  return { err = text }
end

function server.status_reply(...)
  return single_field("ok", ...)
end

function server.setresp(...)
  if select("#", ...) ~= 1 then
    error({ err = "ERR " .. (server.SERVER_NAME and "server" or "redis") .. ".setresp() requires one argument." })
  end
  local version = floor(tonumber((...)) or 0)
  if version ~= 2 and version ~= 3 then
    error({ err = "ERR RESP version must be 2 or 3." })
  end
  host_setresp(version)
  script_protocol = version
end

function server.set_repl(...)
  if select("#", ...) ~= 1 then
    local wanted = gmatch(constants, "set_repl_wants:(%a+)")() == "one" and "one argument." or "two arguments."
    error({ err = "ERR " .. (server.SERVER_NAME and "server" or "redis") .. ".set_repl() requires " .. wanted })
  end
  local flags = tonumber((...))
  if flags == nil or flags ~= floor(flags) or flags < 0 or flags > 3 then
    error({ err = "ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE." })
  end
  host_set_repl(flags)
end

if not for_functions then
  function server.replicate_commands()
    return true
  end

  function server.breakpoint()
    return debugger ~= nil and debugger.breakpoint()
  end

  function server.debug(...)
    if debugger then
      debugger.log(...)
    end
  end
end

function server.acl_check_cmd(...)
  if select("#", ...) == 0 then
    error({ err = "ERR Please specify at least one argument for this " .. (server.SERVER_NAME and "call" or "redis lib call") })
  end
  keep_reserve()
  return checked(host_acl(...)) == 1
end

for name, value in string.gmatch(constants, "(%S+)=(%S+)") do
  server[name] = tonumber(value) or value
end
local api = protect(server)
sandbox.redis = api
if server.SERVER_NAME then
  sandbox.server = api
end
if release_has("lua_os_clock") then
  sandbox.os = protect({ clock = os.clock })
end

-- Running -----------------------------------------------------------------------------------------------------

local entered -- the library function that is running

-- Describe an error, with the script line where it occurred.
local function describe(problem)
  if type(problem) ~= "table" then
    problem = { err = "ERR " .. tostring(problem) }
  end
  local level = 2
  local place = getinfo(level, "Sl")
  while place and (place.what == "C" or place.currentline < 1 or place.source == GLUE) do
    level = level + 1
    place = getinfo(level, "Sl")
  end
  if place then
    problem = {
      err = rawget(problem, "err"),
      source = place.source,
      line = place.currentline,
      ignore_error_stats_update = rawget(problem, "ignore_error_stats_update"),
    }
  elseif entered then -- a tail call lost the line: report the function's first line
    place = getinfo(entered, "S")
    problem = {
      err = rawget(problem, "err"),
      source = place.source,
      line = place.linedefined,
      ignore_error_stats_update = rawget(problem, "ignore_error_stats_update"),
    }
  end
  return problem
end

if not for_functions then
  sandbox.__redis__err__handler = describe
  sandbox.__server__err__handler = release_has("pluggable_script_engines") and describe or nil
end

local is_reply_limited = false
local function limit_replies(is_limited)
  is_reply_limited = is_limited
end

local function accepts(size)
  keep_reserve()
  return host_accepts(size)
end

-- The result for the host, one of: a string, a number or nil, which it encodes itself; true and the RESP bytes of
-- any other reply; false and the bytes of an error that is already counted; or an error message, its position (or
-- false and 0), and whether it is already counted.
local function answer(protocol, ok, value)
  if bounds.is_touched then
    bounds.restore()
  end
  if ok then
    local kind = type(value)
    if kind == "string" or kind == "number" or value == nil then
      return value
    end
    if is_reply_limited and not fits(value, accepts) and not accepts(0) then
      return nil -- the client's writer discards it
    end
    local plain = bridge_encode and script_protocol == 2 and bridge_encode(value, protocol)
    if plain then
      return true, plain
    end
    local out = {}
    encode(value, out, 0, protocol, script_protocol)
    return not (kind == "table" and rawget(value, "ignore_error_stats_update")), concat(out)
  end
  local text, source, line, is_counted = "ERR unknown error", nil, nil, false
  if type(value) == "table" then -- not after an out-of-memory error
    local given = rawget(value, "err")
    text = (type(given) == "string" or type(given) == "number") and tostring(given) or text
    source, line = rawget(value, "source"), rawget(value, "line")
    is_counted = rawget(value, "ignore_error_stats_update") == true
  elseif type(value) == "string" then
    text = "ERR " .. value
  end
  return text, source or false, line or 0, is_counted
end

-- Split the values into keys and arguments. A negative `keys_count` means -1 - keys, with the values in a table
-- because they do not fit on the stack.
local function divided(keys_count, ...)
  if keys_count < 0 then
    local words = ...
    local keys, arguments = {}, {}
    keys_count = -1 - keys_count
    for i = 1, #words do
      if i <= keys_count then
        keys[i] = words[i]
      else
        arguments[i - keys_count] = words[i]
      end
    end
    return keys, arguments
  end
  local count = select("#", ...)
  if keys_count == 0 then
    return {}, { ... }
  elseif keys_count == count then
    return { ... }, {}
  end
  local keys = { ... }
  for i = keys_count + 1, count do
    keys[i] = nil
  end
  return keys, { select(keys_count + 1, ...) }
end

-- f: a compiled script.
local function run_script(f, protocol, keys, arguments)
  is_ended, script_protocol = false, 2
  bounds.begin()
  sandbox.KEYS, sandbox.ARGV = keys, arguments
  return answer(protocol, xpcall(f, describe, keys, arguments))
end

-- f: a library function, which receives its keys and arguments as tables.
local function run_function(f, protocol, keys, arguments)
  is_ended, script_protocol = false, 2
  bounds.begin()
  entered = f
  return answer(protocol, xpcall(f, describe, keys, arguments))
end

-- The same for a host that passes the values one by one.
local function run_script_with(f, protocol, keys_count, ...)
  return run_script(f, protocol, divided(keys_count, ...))
end

local function run_function_with(f, protocol, keys_count, ...)
  return run_function(f, protocol, divided(keys_count, ...))
end

-- The C bridge refers to a function by number, which stays valid while the host holds the function.
local functions, functions_count = setmetatable({}, { __mode = "v" }), 0
local function number_of(f)
  functions_count = functions_count + 1
  functions[functions_count] = f
  return functions_count
end

-- Watchdog ----------------------------------------------------------------------------------------------------

local function on_watch()
  keep_reserve()
  if breathe then
    breathe()
  end
  local verdict = verdicts[host_tick()]
  if verdict then
    is_ended = true
    sethook(bounds.check, "l")
    error(verdict, 0)
  end
end
bounds.check = on_watch

-- The C bridge has its own watchdog for the scripts that it runs.
if bridge then
  bridge[1], bridge[2], bridge[3], bridge[4], bridge[5] = run_script, run_function, functions, decode, on_watch
end

local function watch()
  if bridge then
    sethook()
  else
    sethook(on_watch, "", INSTRUCTIONS)
  end
end

-- Loading libraries -------------------------------------------------------------------------------------------

-- The globals of a library's code while it loads: function registration and the log.
local loading = setmetatable({}, strict)
local registering = setmetatable({ log = server.log }, strict)
for name, value in next, server do
  if find(name, "^LOG_") or find(name, "VERSION") or name == "SERVER_NAME" then
    registering[name] = value
  end
end

local REGISTER = (server.SERVER_NAME and "server" or "redis") .. ".register_function"

local function flags_of(flags)
  if type(flags) ~= "table" then
    error({ err = "ERR flags argument to " .. REGISTER .. " must be a table representing function flags" })
  end
  local names = {}
  for i = 1, #flags do
    if type(flags[i]) ~= "string" then
      error({ err = "ERR unknown flag given" })
    end
    names[i] = flags[i]
  end
  return concat(names, ",")
end

local function named_arguments(arguments)
  local name, callback, description, flags
  for key, value in next, arguments do
    if type(key) ~= "string" then
      error({ err = "ERR named argument key given to " .. REGISTER .. " is not a string" })
    elseif key == "function_name" then
      if type(value) ~= "string" then
        error({ err = "ERR function_name argument given to " .. REGISTER .. " must be a string" })
      end
      name = value
    elseif key == "description" then
      if type(value) ~= "string" and type(value) ~= "number" then
        error({ err = "ERR description argument given to " .. REGISTER .. " must be a string" })
      end
      description = tostring(value)
    elseif key == "callback" then
      if type(value) ~= "function" then
        error({ err = "ERR callback argument given to " .. REGISTER .. " must be a function" })
      end
      callback = value
    elseif key == "flags" then
      flags = flags_of(value)
    else
      error({ err = "ERR unknown argument given to " .. REGISTER })
    end
  end
  if name == nil then
    error({ err = "ERR " .. REGISTER .. " must get a function name argument" })
  elseif callback == nil then
    error({ err = "ERR " .. REGISTER .. " must get a callback argument" })
  end
  return name, callback, description, flags
end

function registering.register_function(...)
  local count = select("#", ...)
  local name, callback, description, flags = ...
  if count < 1 or count > 2 then
    error({ err = "ERR wrong number of arguments to " .. REGISTER })
  elseif count == 1 then
    if type(name) ~= "table" then
      error({
        err = "ERR calling " .. REGISTER .. " with a single argument is only applicable to Lua table "
          .. "(representing named arguments).",
      })
    end
    name, callback, description, flags = named_arguments(name)
  else
    if type(callback) ~= "function" then
      error({ err = "ERR second argument to " .. REGISTER .. " must be a function" })
    elseif type(name) ~= "string" and type(name) ~= "number" then
      error({ err = "ERR first argument to " .. REGISTER .. " must be a string" })
    end
    name, description, flags = tostring(name), nil, nil
  end
  keep_reserve()
  local problem = host_register(name, callback, description or false, flags or "")
  if problem then
    error({ err = "ERR " .. problem })
  end
end

loading.redis = protect(registering)
if server.SERVER_NAME then
  loading.server = loading.redis
end

-- Run a library's checked code, which registers its functions. Returns nil, or "compile" or "run" and the error.
local function load_library(body)
  is_ended = false
  bounds.begin()
  local chunk, problem = compile_checked(body, "@user_function")
  if not chunk then
    return "compile", problem
  end
  globals_metatable.__index = loading
  proxied[globals] = loading
  sethook(on_watch, "", INSTRUCTIONS)
  local ok, reason = xpcall(chunk, describe)
  watch()
  globals_metatable.__index = sandbox
  proxied[globals] = sandbox
  bounds.restore()
  if not ok then
    local text = type(reason) == "table" and rawget(reason, "err")
    return "run", type(text) == "string" and text or "ERR unknown error"
  end
  keep_reserve()
  return nil
end

-- Compile a script's checked text into a function, or return nil and the error. The function is called with KEYS and
-- ARGV, which `...` must not show.
local function compile_script(text, has_dots)
  local made, problem = compile_checked(text, "@user_script")
  keep_reserve()
  if not made then
    return nil, problem
  elseif has_dots then
    return function()
      return made()
    end
  end
  return made
end

-- The same for the text of Source.enclosed(). Returns nil if its additions exceed one of Lua's limits.
local libraries = {} -- by name, without their proxies
local function compile_enclosed(text)
  local maker = compile_checked(text, "@user_script")
  keep_reserve()
  return maker and maker(libraries)
end

-- Start a debugger session (its chunk and its host callbacks) in place of the watchdog, or end it.
local getlocal = debug.getlocal
local function open_debugger(chunk, ...)
  debugger = nil
  if chunk then
    setfenv(chunk, sandbox) -- the libraries as scripts see them
    no_machine_code(chunk, true)
    debugger = chunk(getinfo, getlocal, sethook, compile, sandbox, bounds.ordered, ...)
    debugger.watch()
  end
end

-- Add a library to the sandbox. Its chunk returns a table, and may use all of Lua to build it.
local function add_library(name, chunk)
  sandbox[name] = protect(chunk(bounds.ordered, bounds.worked, codecs or {}, protect, release_has))
end

-- Final step: list the libraries, and empty the runtime's real globals, which no script should ever see.
local function seal()
  for name, value in next, sandbox do
    libraries[name] = value ~= globals and proxied[value] or nil
  end
  local everything = _G
  for name in next, copy(everything) do
    rawset(everything, name, nil)
  end
end

return run_script_with, run_function_with, number_of, compile_script, load_library, watch, add_library, seal, open_debugger,
  limit_replies, is_luajit and compile_enclosed or nil
