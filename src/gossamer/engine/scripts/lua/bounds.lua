-- Bounded versions of the Lua library functions that could crash the process or block it for a long time.
--
-- The time limit is checked only between a script's instructions, so one long library call cannot be interrupted: a
-- backtracking pattern, an empty string repeated endlessly, a worst-case sort. Some Lua 5.1 functions are also
-- unsafe for numbers near 2^31 or very long patterns. Ordinary calls go straight to the library. Long work calls
-- `bounds.check` periodically; the sandbox sets it.

jit.off(true, true)
local analyse, matcher, is_plain, conversions = ...
local byte, find, format, gmatch, gsub, match, rep, sub =
  string.byte, string.find, string.format, string.gmatch, string.gsub, string.match, string.rep, string.sub
local error, pcall, select, tonumber, tostring, type, unpack = error, pcall, select, tonumber, tostring, type, unpack
local concat, floor, insert, sort = table.concat, math.floor, table.insert, table.sort
local collectgarbage, getmetatable, next = collectgarbage, getmetatable, next

local STEPS_MAX = 3e7 -- steps of the C matcher, a few nanoseconds each
local QUANTIFIERS_MAX = 150 -- each is a level of recursion in C
local COMPARED_MAX = 1e9 -- bytes that a search for a plain string may compare
local REPLACED_MAX = 1e8 -- bytes that gsub may produce
local REPEATED_MAX = 536870912 -- bytes
local UNPACKED_MAX = 7997 -- free slots of Lua's C stack with three arguments
local WHOLE_MAX = 7999 -- the same with one argument
local SORTED_MAX = 2000 -- elements that the C sort may handle alone
local SHIFTED_MAX = 1e6

local NESTED_MAX = 190 -- nested callbacks from C into a script: each uses native stack

local bounds = { string = {}, table = {}, conversions = conversions }

-- Every function in C that calls back into a script goes through here.
local nested = 0

function bounds.begin()
  nested = 0
end

function bounds.enter()
  if nested >= NESTED_MAX then
    return false
  end
  nested = nested + 1
  return true
end

local function leave(...)
  nested = nested - 1
  return ...
end
bounds.leave = leave

local function nested_call(f, ...)
  if not bounds.enter() then
    return false, "stack overflow"
  end
  return leave(pcall(f, ...))
end

local function wrong(place, name, expected, count, value)
  local got = place > count and "no value" or type(value)
  error(format("bad argument #%d to '%s' (%s expected, got %s)", place, name, expected, got), 3)
end

local function is_text(value)
  local kind = type(value)
  return kind == "string" or kind == "number"
end

-- By pattern, the longest text so far for which is_cheap() was true.
local CHEAP_MAX = 500
local cheap_sizes, cheap_count = {}, 0

local function remember_cheap(pattern, size)
  if not cheap_sizes[pattern] then
    if cheap_count >= CHEAP_MAX then
      cheap_sizes, cheap_count = {}, 0
    end
    cheap_count = cheap_count + 1
  end
  if size > (cheap_sizes[pattern] or -1) then
    cheap_sizes[pattern] = size
  end
end

-- Whether the C matcher may search `size` bytes for this pattern.
local function is_cheap(pattern, size)
  local known = analyse(pattern)
  if known.wrong or known.loops + known.options > QUANTIFIERS_MAX then
    return false
  end
  local steps = (known.anchored and 1 or size) * 2 ^ known.options
  if #pattern > 100 then
    steps = steps * #pattern / 100
  end
  for _ = 1, known.loops do
    steps = steps * size
  end
  if steps <= STEPS_MAX and #pattern < 200 then
    remember_cheap(pattern, size)
  end
  return steps <= STEPS_MAX
end

local function captures(match_end, capture, level, first, whole_if_none)
  local count = level()
  if count == 0 and whole_if_none then
    return capture(1, first, match_end - 1)
  end
  local found = {}
  for i = 1, count do
    found[i] = capture(i, first, match_end - 1)
  end
  return unpack(found, 1, count)
end

local OWN = { "^malformed ", "^invalid ", "^too many captures", "^unfinished ", "^missing ", "^unbalanced " }

-- Rethrow a library error. An error from the call itself has no position, so it gets the script's; others were
-- thrown by a script's callback. Always tail-called, so that the script is the next stack level.
local function rethrow(ok, ...)
  if ok then
    return ...
  end
  local problem = ...
  for i = 1, #OWN do
    if type(problem) == "string" and find(problem, OWN[i]) then
      error(problem, 2)
    end
  end
  error(problem, 0)
end

local function search(text, pattern, init, is_find)
  local size = #text
  local run, capture, level = matcher(pattern, text)
  local at = init
  local is_anchored = analyse(pattern).anchored
  repeat
    local stop = run(at)
    if stop then
      if is_find then
        return at, stop - 1, captures(stop, capture, level, at, false)
      end
      return captures(stop, capture, level, at, true)
    end
    at = at + 1
  until is_anchored or at > size + 1
  return nil
end

-- The start position of a search: 1 .. size + 1, as the library computes it.
local function beginning(init, size)
  init = init == nil and 1 or floor(init)
  if init < 0 then
    init = size + init + 1
  end
  return init < 1 and 1 or init > size + 1 and size + 1 or init
end

local function plain_search(text, wanted, at)
  local window = floor(COMPARED_MAX / 10 / #wanted) + 1
  while at + #wanted - 1 <= #text do
    local first = find(sub(text, at, at + window + #wanted - 2), wanted, 1, true)
    if first then
      return at + first - 1, at + first + #wanted - 2
    end
    at = at + window
    bounds.check()
  end
  return nil
end

function bounds.string.find(...)
  local text, pattern, init, literally = ...
  if literally and type(text) == "string" and type(pattern) == "string" then
    if (init == nil or type(init) == "number") and #text * #pattern <= COMPARED_MAX then
      return find(text, pattern, init, true)
    end
  end
  if not is_text(text) then
    wrong(1, "find", "string", select("#", ...), text)
  elseif not is_text(pattern) then
    wrong(2, "find", "string", select("#", ...), pattern)
  elseif init ~= nil and tonumber(init) == nil then
    wrong(3, "find", "number", select("#", ...), init)
  end
  text, pattern = tostring(text), tostring(pattern)
  if literally or #pattern < 1000 and analyse(pattern).plain or #pattern >= 1000 and is_plain(pattern) then
    if #text * #pattern <= COMPARED_MAX then
      return find(text, pattern, init, true)
    end
    return plain_search(text, pattern, beginning(init, #text))
  elseif is_cheap(pattern, #text) then
    return find(text, pattern, init)
  end
  return rethrow(pcall(search, text, pattern, beginning(init, #text), true))
end

function bounds.string.match(...)
  local text, pattern, init = ...
  if init == nil and type(text) == "string" and #text <= (cheap_sizes[pattern] or -1) then
    return match(text, pattern)
  end
  if not is_text(text) then
    wrong(1, "match", "string", select("#", ...), text)
  elseif not is_text(pattern) then
    wrong(2, "match", "string", select("#", ...), pattern)
  elseif init ~= nil and tonumber(init) == nil then
    wrong(3, "match", "number", select("#", ...), init)
  end
  text, pattern = tostring(text), tostring(pattern)
  if is_cheap(pattern, #text) then
    return match(text, pattern, init)
  end
  return rethrow(pcall(search, text, pattern, beginning(init, #text), false))
end

function bounds.string.gmatch(...)
  local text, pattern = ...
  if not is_text(text) then
    wrong(1, "gmatch", "string", select("#", ...), text)
  elseif not is_text(pattern) then
    wrong(2, "gmatch", "string", select("#", ...), pattern)
  end
  text, pattern = tostring(text), tostring(pattern)
  if byte(pattern) == 94 then -- not an anchor here: `^` is literal
    pattern = "%" .. pattern
  end
  if is_cheap(pattern, #text) then
    return gmatch(text, pattern)
  end
  local run, capture, level = matcher(pattern, text)
  local at = 1
  local function following()
    while at <= #text + 1 do
      local first, stop = at, run(at)
      if stop then
        at = stop == first and stop + 1 or stop
        return captures(stop, capture, level, first, true)
      end
      at = at + 1
    end
    return nil
  end
  return function()
    return rethrow(pcall(following))
  end
end
bounds.string.gfind = bounds.string.gmatch

-- Expand %0 to %9 in a replacement string.
local function filled(replacement, capture, level, first, last)
  return (gsub(replacement, "%%(.?)", function(letter)
    if letter == "0" then
      return sub(capture.subject, first, last)
    elseif find(letter, "^%d") then
      return (capture.get(tonumber(letter), first, last))
    end
    return letter
  end))
end

local function substitute(text, pattern, replacement, most)
  local run, get, level = matcher(pattern, text)
  local capture = { subject = text, get = get }
  local out, count, at = {}, 0, 1
  local kind = type(replacement)
  local is_anchored = analyse(pattern).anchored
  while count < most do
    local stop = run(at)
    if stop then
      count = count + 1
      local value
      if kind == "function" then
        value = replacement(captures(stop, get, level, at, true))
      elseif kind == "table" then
        value = replacement[get(1, at, stop - 1)]
      else
        value = filled(tostring(replacement), capture, level, at, stop - 1)
      end
      if not value then
        value = sub(text, at, stop - 1)
      elseif not is_text(value) then
        error(format("invalid replacement value (a %s)", type(value)), 0)
      end
      out[#out + 1] = value
    end
    if stop and stop > at then
      at = stop
    elseif at <= #text then
      out[#out + 1] = sub(text, at, at)
      at = at + 1
    else
      break
    end
    if is_anchored then
      break
    end
  end
  out[#out + 1] = sub(text, at)
  return concat(out), count
end

function bounds.string.gsub(...)
  local text, pattern, replacement, most = ...
  if most == nil and type(text) == "string" and #text <= (cheap_sizes[pattern] or -1) then
    if type(replacement) == "string" and #text * (#replacement + 1) <= REPLACED_MAX then
      return rethrow(pcall(gsub, text, pattern, replacement))
    end
  end
  if not is_text(text) then
    wrong(1, "gsub", "string", select("#", ...), text)
  elseif not is_text(pattern) then
    wrong(2, "gsub", "string", select("#", ...), pattern)
  end
  local kind = type(replacement)
  if kind ~= "string" and kind ~= "number" and kind ~= "function" and kind ~= "table" then
    error("bad argument #3 to 'gsub' (string/function/table expected)", 2)
  elseif most ~= nil and tonumber(most) == nil then
    wrong(4, "gsub", "number", select("#", ...), most)
  end
  text, pattern = tostring(text), tostring(pattern)
  most = most and tonumber(most) or #text + 1
  local most_bytes = #text * (kind == "string" and #replacement + 1 or 1)
  if most_bytes <= REPLACED_MAX and is_cheap(pattern, #text) then
    if kind == "string" or kind == "number" then
      return rethrow(pcall(gsub, text, pattern, replacement, most))
    end
    return rethrow(nested_call(gsub, text, pattern, replacement, most))
  end
  return rethrow(pcall(substitute, text, pattern, replacement, most))
end

function bounds.string.rep(...)
  local text, count = ...
  if not is_text(text) then
    wrong(1, "rep", "string", select("#", ...), text)
  elseif tonumber(count) == nil then
    wrong(2, "rep", "number", select("#", ...), count)
  end
  text, count = tostring(text), floor(tonumber(count))
  local size = #text * count
  if size <= 1e6 then
    return size > 0 and rep(text, count) or ""
  elseif size > REPEATED_MAX then
    error("resulting string too large", 2)
  end
  local result = ""
  while true do -- repeated doubling copies in blocks
    if count % 2 == 1 then
      result = result .. text
    end
    count = floor(count / 2)
    if count == 0 then
      return result
    end
    text = text .. text
  end
end

-- Which arguments to check before a valid format string goes straight to the library: they must be strings or
-- numbers (LuaJIT alone would accept other types), and there must be enough of them. Values above BOTH encode a
-- number of consecutive arguments. The value is negated for a format with %f.
local TEXTS = { string = true, number = true }
local NONE, FIRST, SECOND, BOTH = 0, 1, 2, 2.5
local sound_formats, sound_count = {}, 0

-- Check a format and its arguments by Lua 5.1's rules, which are stricter than LuaJIT's. Returns the value to cache
-- in `sound_formats`.
local function check_format(pattern, count, ...)
  local at, place, first = 1, 1, nil -- last argument used, and how the first is used
  while true do
    at = find(pattern, "%", at, true)
    if not at then
      if place == 3 then
        return (first == "s" or first == "q") and BOTH or SECOND
      end
      return place - 1
    elseif byte(pattern, at + 1) == 37 then
      at = at + 2
    else
      place = place + 1
      local flags, width, letter = match(pattern, "^([-+ #0]*)(%d*%.?%d*)(.?)", at + 1)
      if place > count then
        error(format("bad argument #%d to 'format' (no value)", place), 3)
      elseif #flags > 5 then
        error("invalid format (repeated flags)", 3)
      elseif find(width, "%d%d%d") then
        error("invalid format (width or precision too long)", 3)
      elseif letter == "" or not find("cdiouxXeEfgGqs", letter, 1, true) then
        error(format("invalid option '%%%s' to 'format'", letter), 3)
      end
      local value = select(place, ...)
      if (letter == "s" or letter == "q") and not is_text(value) then
        error(format("bad argument #%d to 'format' (string expected, got %s)", place, type(value)), 3)
      end
      first = first or letter
      at = at + 1 + #flags + #width + 1
    end
  end
end

local function are_texts(count, ...)
  for i = 1, count do
    if not TEXTS[type((select(i, ...)))] then
      return false
    end
  end
  return true
end

function bounds.string.format(...)
  local pattern, first, second = ...
  local checked, kind = sound_formats[pattern], nil
  if checked and checked < 0 then
    checked = not conversions.has_tiny(...) and -checked
  end
  if checked == SECOND then
    kind = type(second)
  elseif checked == FIRST then
    kind = type(first)
  elseif checked == BOTH then
    kind = TEXTS[type(first)] and type(second)
  elseif checked == NONE or checked and are_texts(checked, select(2, ...)) then
    return format(...)
  end
  if kind == "string" or kind == "number" then
    return format(...)
  end
  local count = select("#", ...)
  if not is_text(pattern) then
    wrong(1, "format", "string", count, pattern)
  end
  checked = check_format(pattern, count, ...)
  local is_fixed = find(pattern, "%%[-+ #%d.]*f")
  if find(pattern, "%%[-+ #%d.]*q") or is_fixed and conversions.has_tiny(...) then
    return format(conversions.for_format(...))
  elseif type(pattern) == "string" and #pattern < 200 then
    if sound_count >= 500 then
      sound_formats, sound_count = {}, 0
    end
    sound_formats[pattern], sound_count = is_fixed and -checked or checked, sound_count + 1
  end
  return format(...)
end

function bounds.tostring(...)
  local value = ...
  if type(value) ~= "table" then
    return tostring(...)
  end
  return rethrow(nested_call(tostring, value))
end

-- The C function counts in 32 bits, and mistakes a range that overflows for a small one.
function bounds.unpack(...)
  local t, first, last = ...
  if type(t) ~= "table" then
    wrong(1, "unpack", "table", select("#", ...), t)
  elseif first == nil and last == nil and #t <= WHOLE_MAX then
    return unpack(t)
  elseif first ~= nil and tonumber(first) == nil then
    wrong(2, "unpack", "number", select("#", ...), first)
  elseif last ~= nil and tonumber(last) == nil then
    wrong(3, "unpack", "number", select("#", ...), last)
  end
  first, last = floor(tonumber(first) or 1), floor(tonumber(last) or #t)
  if first > last then
    return
  end
  if first == 1 and last == #t and last <= WHOLE_MAX then
    return unpack(t)
  end
  if not (last - first < UNPACKED_MAX and first >= -2147483648 and last <= 2147483647) then
    error("too many results to unpack", 2)
  end
  return unpack(t, first, last)
end

local function less(a, b)
  return a < b
end

local function numbers_first(a, b)
  if type(a) == type(b) then
    return a < b
  end
  return type(a) == "number"
end

-- A table's number and string keys in sorted order, and their count; do not modify the list. Lua's iteration order
-- varies between processes, but serialized tables must not, because scripts compare and look them up.
--
-- Most tables have the same keys as an earlier one. `shapes` is a trie of keys, in iteration order, that leads to
-- the cached sorted list.
local SHAPES_MAX = 5000
local SORTED = {}
local shapes, shapes_count = {}, 0

local function learn(keys, count, path)
  if shapes_count + count > SHAPES_MAX then
    shapes, shapes_count = {}, 0
  end
  local node = shapes
  for i = 1, count do
    local following = node[path[i]]
    if not following then
      following = {}
      node[path[i]], shapes_count = following, shapes_count + 1
    end
    node = following
  end
  node[SORTED] = keys
end

local function sorted_keys(t)
  local keys, count, kind, is_mixed, is_odd, path, size = {}, 0, nil, false, false, {}, 0
  for key in next, t do
    count = count + 1
    keys[count] = key
    if count <= 30 then
      path[count] = key
    end
    local own = type(key)
    is_odd = is_odd or own ~= "string" and own ~= "number"
    is_mixed = is_mixed or kind ~= nil and own ~= kind
    kind = own
    size = size + (own == "string" and #key or 8)
  end
  if count > 1 and not is_odd then
    sort(keys, is_mixed and numbers_first or count > SORTED_MAX and less or nil)
  end
  if count <= 30 and size < 1000 and not is_odd then
    learn(keys, count, path)
  end
  return keys, count
end

function bounds.ordered(t)
  local node = shapes
  for key in next, t do
    node = node[key]
    if not node then
      return sorted_keys(t)
    end
  end
  local keys = node[SORTED]
  if keys then
    return keys, #keys
  end
  return sorted_keys(t)
end

function bounds.table.sort(...)
  local t, order = ...
  if type(t) ~= "table" then
    wrong(1, "sort", "table", select("#", ...), t)
  elseif order ~= nil and type(order) ~= "function" then
    wrong(2, "sort", "function", select("#", ...), order)
  end
  if order == nil and #t > SORTED_MAX then
    order = less -- a Lua comparator, so that the time limit is checked
  end
  return rethrow(nested_call(sort, t, order))
end

function bounds.table.setn()
  error("'setn' is obsolete", 2)
end

function bounds.table.insert(...)
  local t, position = ...
  local count = select("#", ...)
  if count == 2 and type(t) == "table" and getmetatable(t) == nil then -- read-only tables have one
    t[#t + 1] = position
    return
  end
  if type(t) ~= "table" then
    wrong(1, "insert", "table", count, t)
  elseif bounds.protected[t] then
    error("Attempt to modify a readonly table", 0)
  elseif count == 3 then
    position = tonumber(position)
    if position == nil then
      wrong(2, "insert", "number", count, (select(2, ...)))
    elseif not (#t - position < #t + SHIFTED_MAX) or position > 2147483646 then
      error("bad argument #2 to 'insert' (position out of bounds)", 2)
    end
    return insert(t, position, (select(3, ...)))
  elseif count ~= 2 then
    error("wrong number of arguments to 'insert'", 2)
  end
  return insert(t, position)
end

-- The garbage collector is shared by all scripts, so its settings are restored after each one.
local OPTIONS = { stop = true, restart = true, collect = true, count = true, step = true, setpause = true, setstepmul = true }
bounds.is_touched = false

function bounds.collectgarbage(option, argument)
  if option ~= nil and not OPTIONS[option] then
    if not is_text(option) then
      error(format("bad argument #1 to 'collectgarbage' (string expected, got %s)", type(option)), 2)
    end
    error(format("bad argument #1 to 'collectgarbage' (invalid option '%s')", option), 2)
  end
  bounds.is_touched = true
  return collectgarbage(option, tonumber(argument))
end

-- JIT-compiled code does not run the watchdog hook, so compiled libraries report their work here, in steps of a few
-- nanoseconds.
local WORK_MAX = 1e5
local work = 0
function bounds.worked(steps)
  work = work + steps
  if work > WORK_MAX then
    work = 0
    bounds.check()
  end
end

function bounds.restore()
  if bounds.is_touched then
    bounds.is_touched = false
    collectgarbage("restart")
    collectgarbage("setpause", 200)
    collectgarbage("setstepmul", 200)
  end
end

jit.on(bounds.ordered)
jit.on(bounds.worked) -- otherwise its callers could not be compiled either

return bounds
