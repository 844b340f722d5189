-- The Lua half of the debugger: stops at lines, and shows variables, the call stack and evaluated code.
--
-- The host (debugger.py) decides where to stop and talks to the client. host_line(line, is_count) returns nil to
-- continue, or a request and its argument; host_answer receives the response lines and returns the next request.

local getinfo, getlocal, sethook, compile, sandbox, ordered, host_line, host_answer, host_source_line, host_note, host_break = ...
local byte, concat, find, format, gsub = string.byte, table.concat, string.find, string.format, string.gsub
local error, next, pcall, rawget, select, tostring, type = error, next, pcall, rawget, select, tostring, type
local running, setmetatable = coroutine.running, setmetatable

local SCRIPT = "@user_script"
local COUNT = 5000 -- instructions between clock checks
local NESTED_MAX = 9
local TOO_DEEP = "<max recursion level reached! Nested table?>"
local ESCAPES = { ["\\"] = "\\\\", ['"'] = '\\"', ["\n"] = "\\n", ["\r"] = "\\r", ["\t"] = "\\t", ["\a"] = "\\a", ["\b"] = "\\b" }

local function quoted(text)
  return '"' .. gsub(text, '[%c"\\\127-\255]', function(letter)
    return ESCAPES[letter] or format("\\x%02x", byte(letter))
  end) .. '"'
end

local show

local function show_table(value, depth)
  local pieces, expected = {}, 1
  for key in next, value do
    if key ~= expected then
      expected = nil
      break
    end
    expected = expected + 1
  end
  if expected then
    for i = 1, expected - 1 do
      pieces[i] = show(value[i], depth + 1)
    end
  else
    local keys, count = ordered(value)
    for i = 1, count do
      pieces[i] = "[" .. show(keys[i], depth + 1) .. "]=" .. show(rawget(value, keys[i]), depth + 1)
    end
  end
  return "{" .. concat(pieces, "; ") .. "}"
end

function show(value, depth)
  local kind = type(value)
  if depth > NESTED_MAX then
    return TOO_DEEP
  elseif kind == "string" then
    return quoted(value)
  elseif kind == "number" then
    return format("%g", value)
  elseif kind == "table" then
    return show_table(value, depth)
  elseif kind == "nil" or kind == "boolean" then
    return tostring(value)
  end
  return '"' .. kind .. "@" .. gsub(tostring(value), "^%a+: ", "") .. '"'
end

-- Stack levels: 1 is the calling function, 2 the request handler, 3 the hook, 4 the script.
local FIRST_LEVEL = 4

local function variable(name)
  local level = FIRST_LEVEL
  while true do
    local place = getinfo(level, "S")
    if not place then
      break
    end
    local i = 1
    while find(place.source, SCRIPT, 1, true) do
      local found, value = getlocal(level, i)
      if not found then
        break
      elseif found == name then
        return "<value> " .. show(value, 0)
      end
      i = i + 1
    end
    level = level + 1
  end
  if name == "KEYS" or name == "ARGV" then
    return "<value> " .. show(sandbox[name], 0)
  end
  return "No such variable."
end

local function variables()
  local lines, i = {}, 1
  while true do
    local name, value = getlocal(FIRST_LEVEL, i)
    if not name then
      break
    elseif byte(name) ~= 40 then -- skip internal loop variables, which start with "("
      lines[#lines + 1] = "<value> " .. name .. " = " .. show(value, 0)
    end
    i = i + 1
  end
  if #lines == 0 then
    return "No local variables in the current context."
  end
  return concat(lines, "\0")
end

local function trace()
  local lines, level = {}, FIRST_LEVEL
  while true do
    local place = getinfo(level, "Snl")
    if not place then
      break
    elseif find(place.source, SCRIPT, 1, true) and place.currentline > 0 then
      lines[#lines + 1] = (level == FIRST_LEVEL and "In " or "From ") .. (place.name or "top level") .. ":"
      lines[#lines + 1] = host_source_line(place.currentline)
    end
    level = level + 1
  end
  return concat(lines, "\0")
end

local function evaluated(text)
  local made = compile("return " .. text, "@ldb_eval", true)
  local problem
  if not made then
    made, problem = compile(text, "@ldb_eval", true)
  end
  if not made then
    return "<error> " .. problem
  end
  local ok, value = pcall(made)
  if ok then
    return "<retval> " .. show(value, 0)
  end
  return "<error> " .. tostring(type(value) == "table" and rawget(value, "err") or value)
end

local function answered(request, argument)
  local text
  if request == "variable" then
    text = variable(argument)
  elseif request == "variables" then
    text = variables()
  elseif request == "trace" then
    text = trace()
  else
    text = evaluated(argument)
  end
  return text
end

-- LuaJIT reports a line again when a call on it returns; Lua 5.1 does not. Such an event repeats the last line seen
-- at its depth, and follows an event from a deeper level or another coroutine.
local lines = setmetatable({}, { __mode = "k" }) -- coroutine -> depth -> line
local last_thread, last_depth = false, 0

local function is_return(line)
  local thread, depth = running() or lines, 0
  while getinfo(depth + 3, "l") do
    depth = depth + 1
  end
  local seen = lines[thread] or {}
  local is_same = (thread ~= last_thread or depth < last_depth) and seen[depth] == line
  lines[thread], last_thread, last_depth = seen, thread, depth
  seen[depth] = line
  return is_same
end

local function on_line(event, line)
  local place = getinfo(2, "Sl")
  if event == "line" and is_return(line) then
    return
  elseif place and place.source == SCRIPT then
    local request, argument = host_line(line or place.currentline, event == "count")
    while request do
      if request == "abort" then
        error(argument, 0)
      end
      local text = answered(request, argument)
      request, argument = host_answer(text)
    end
  end
end

local debugger = {}

function debugger.log(...)
  local pieces = {}
  for i = 1, select("#", ...) do
    pieces[i] = show((select(i, ...)), 0)
  end
  host_note(concat(pieces, ", "))
end

debugger.breakpoint = host_break

function debugger.watch()
  sethook(on_line, "l", COUNT)
end

return debugger
