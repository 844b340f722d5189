-- The `cjson` library: values <-> JSON, with the rules, limits and error messages of Redis's cjson. A table whose
-- keys are positive integers is an array (rejected if too sparse); any other is an object.

local ordered, worked, -- from bounds.lua
  codecs, -- from lua_json.h, where it was built
  protect, release_has = ... -- from sandbox.lua
local quick_decode, quick_encode = codecs.json_decode, codecs.json_encode
local byte, char, concat, find, floor, format, gsub, sub =
  string.byte, string.char, table.concat, string.find, math.floor, string.format, string.gsub, string.sub
local error, lower, next, pcall, select, tonumber, tostring, type =
  error, string.lower, next, pcall, select, tonumber, tostring, type
local metatable_of, rawequal, rawget, setmetatable, unpack = debug.getmetatable, rawequal, rawget, setmetatable, unpack

local new_buffer, new_table = require("string.buffer").new, require("table.new")

local null = newproxy(true)
metatable_of(null).__metatable = false
metatable_of(null).__tostring = function()
  return "userdata: (nil)"
end

-- The metatable that keeps a decoded array an array, even if it is empty.
local ARRAY = release_has("cjson_marks_arrays") and protect({ __is_cjson_array = true })
local FAILED_STEPS = 1e4 -- work charged for a failed encoding

local ESCAPES = { ['"'] = '\\"', ["\\"] = "\\\\", ["/"] = "\\/", ["\b"] = "\\b", ["\f"] = "\\f", ["\n"] = "\\n", ["\r"] = "\\r", ["\t"] = "\\t" }
for code = 0, 31 do
  local letter = char(code)
  ESCAPES[letter] = ESCAPES[letter] or format("\\u%04x", code)
end
ESCAPES["\127"] = "\\u007f"

local DEFAULTS = {
  sparse_convert = false,
  sparse_ratio = 2,
  sparse_safe = 10,
  encode_depth = 1000,
  decode_depth = 1000,
  precision = 14,
  keep_buffer = true,
  encode_invalid = false,
  decode_invalid = true,
  marks_arrays = false,
}
local settings -- those of the instance that is encoding or decoding; neither runs any code of the script

-- Encoding ----------------------------------------------------------------------------------------------------

local encode_value

local function fail(kind, reason)
  error(format("Cannot serialise %s: %s", kind, reason), 0)
end

-- Pattern matching is not JIT-compiled, so a byte loop is faster.
local function needs_escape(text)
  for i = 1, #text do
    local code = byte(text, i)
    if code < 48 and (code < 32 or code == 34 or code == 47) or code == 92 or code == 127 then
      return true
    end
  end
  return false
end

local function quoted(text)
  if needs_escape(text) then
    text = gsub(text, '[%c"\\/\127]', ESCAPES)
  end
  return '"' .. text .. '"'
end

-- Field names repeat, so a bounded number are cached with their quotes and colon.
local NAMES_MAX = 1000
local names, names_count = {}, 0

local function name_of(key)
  local name = names[key]
  if not name then
    name = quoted(key) .. ":"
    if #key < 50 then
      if names_count >= NAMES_MAX then
        names, names_count = {}, 0
      end
      names[key], names_count = name, names_count + 1
    end
  end
  return name
end

local function encode_number(number)
  if number ~= number or number == 1 / 0 or number == -1 / 0 then
    if settings.encode_invalid == "null" then
      return "null"
    elseif not settings.encode_invalid then
      fail("number", "must not be NaN or Inf")
    end
    return number ~= number and "nan" or number > 0 and "inf" or "-inf"
  end
  if settings.precision == 14 then
    return number -- converted to a string when the pieces are joined
  end
  return format("%." .. settings.precision .. "g", number)
end

-- A table's length as an array; -1 for an object.
local function array_length(t)
  local highest, count = 0, 0
  for key in next, t do
    if type(key) ~= "number" or key < 1 or floor(key) ~= key then
      return -1
    end
    if key > highest then
      highest = key
    end
    count = count + 1
  end
  if settings.sparse_ratio > 0 and highest > count * settings.sparse_ratio and highest > settings.sparse_safe then
    if not settings.sparse_convert then
      fail("table", "excessively sparse array")
    end
    return -1
  end
  return highest
end

-- The following functions append to the buffer `out`.

-- In pieces, so that the fast path accepts them and the script can be interrupted.
local SHORT_MAX, PIECE_BYTES = 256, 65536
local function encode_long_string(text, out)
  out:put('"')
  for at = 1, #text, PIECE_BYTES do
    local piece = sub(text, at, at + PIECE_BYTES - 1)
    out:put(sub(quick_encode and quick_encode(piece, null, 1) or quoted(piece), 2, -2))
    worked(#piece)
  end
  out:put('"')
end

local function encode_table(t, out, depth)
  depth = depth + 1
  if depth > settings.encode_depth then
    error(format("Cannot serialise, excessive nesting (%d)", depth), 0)
  end
  local metatable = ARRAY and metatable_of(t)
  local is_marked = metatable and (rawequal(metatable, ARRAY) or rawget(metatable, "__is_cjson_array"))
  local length = is_marked and #t or array_length(t)
  worked(10) -- a table may be referenced many times
  if length > 0 then
    out:put("[")
    encode_value(rawget(t, 1), out, depth)
    for i = 2, length do
      if i % 16384 == 0 then
        worked(16384)
      end
      out:put(",")
      encode_value(rawget(t, i), out, depth)
    end
    out:put("]")
    return
  elseif is_marked then
    out:put("[]")
    return
  end
  out:put("{")
  local keys, count = ordered(t)
  for i = 1, count do
    local key = keys[i]
    if i > 1 then
      out:put(",")
    end
    if type(key) == "string" then
      out:put(name_of(key))
    elseif type(key) == "number" then
      out:put('"', encode_number(key), '":')
    else
      fail(type(key), "table key must be a number or string")
    end
    encode_value(t[key], out, depth)
  end
  out:put("}")
end

function encode_value(value, out, depth)
  local kind = type(value)
  if kind == "string" and #value > SHORT_MAX then
    encode_long_string(value, out)
  elseif kind == "string" then
    out:put('"', needs_escape(value) and gsub(value, '[%c"\\/\127]', ESCAPES) or value, '"')
  elseif kind == "number" then
    out:put(encode_number(value))
  elseif kind == "boolean" then
    out:put(value and "true" or "false")
  elseif kind == "table" then
    encode_table(value, out, depth)
  elseif value == nil or value == null then
    out:put("null")
  else
    fail(kind, "type not supported")
  end
end

-- Decoding ----------------------------------------------------------------------------------------------------

local NAMES = {
  ["{"] = "T_OBJ_BEGIN", ["}"] = "T_OBJ_END", ["["] = "T_ARR_BEGIN", ["]"] = "T_ARR_END", [":"] = "T_COLON",
  [","] = "T_COMMA",
}
local UNESCAPES = { b = "\b", f = "\f", n = "\n", r = "\r", t = "\t", ['"'] = '"', ["\\"] = "\\", ["/"] = "/" }

local function utf8(code)
  if code < 0x80 then
    return char(code)
  elseif code < 0x800 then
    return char(0xC0 + floor(code / 64), 0x80 + code % 64)
  elseif code < 0x10000 then
    return char(0xE0 + floor(code / 4096), 0x80 + floor(code / 64) % 64, 0x80 + code % 64)
  end
  return char(
    0xF0 + floor(code / 262144), 0x80 + floor(code / 4096) % 64, 0x80 + floor(code / 64) % 64, 0x80 + code % 64
  )
end

local function wrong(expected, found, at)
  error(format("Expected %s but found %s at character %d", expected, found, at), 0)
end

-- Read a string after its opening quote. Returns it and its end position, or nil, the error and its position.
local function read_string(text, at)
  local pieces = {}
  while true do
    local stop = find(text, '["\\]', at)
    if not stop then
      return nil, "unexpected end of string", #text + 1
    end
    pieces[#pieces + 1] = sub(text, at, stop - 1)
    if byte(text, stop) == 34 then
      return concat(pieces), stop + 1
    end
    local letter = sub(text, stop + 1, stop + 1)
    if letter == "u" then
      local digits = sub(text, stop + 2, stop + 5)
      if not find(digits, "^%x%x%x%x$") then
        return nil, "invalid unicode escape code", stop
      end
      local code = tonumber(digits, 16)
      at = stop + 6
      if code >= 0xD800 and code < 0xE000 then
        local low = find(text, "^\\u%x%x%x%x", at) and tonumber(sub(text, at + 2, at + 5), 16)
        if code >= 0xDC00 or not low or low < 0xDC00 or low > 0xDFFF then
          return nil, "invalid unicode escape code", stop
        end
        code = (code - 0xD800) * 1024 + (low - 0xDC00) + 0x10000
        at = at + 6
      end
      pieces[#pieces + 1] = utf8(code)
    else
      local plain = UNESCAPES[letter]
      if not plain then
        return nil, "invalid escape code", stop
      end
      pieces[#pieces + 1] = plain
      at = stop + 2
    end
  end
end

-- The next token: its kind, its value, where it begins, where the next begins.
local function token(text, at)
  at = find(text, "[^ \t\n\r]", at) or #text + 1
  local letter = sub(text, at, at)
  local name = NAMES[letter]
  if name then
    return name, nil, at, at + 1
  elseif letter == "" then
    return "T_END", nil, at, at
  elseif letter == '"' then
    local value, stop, place = read_string(text, at + 1)
    if value == nil then
      return "T_ERROR", stop, place, at
    end
    return "T_STRING", value, at, stop
  elseif find(letter, "[-%d]") or settings.decode_invalid and find(letter, "[+iInN]") then
    if find(text, "^null", at) then
      return "T_NULL", nil, at, at + 4
    end
    local _, stop = find(text, "^[+-]?0[xX]%x+", at)
    if not stop then
      _, stop = find(text, "^[+-]?%d+%.?%d*[eE][+-]?%d+", at)
    end
    if not stop then
      _, stop = find(text, "^[+-]?%d+%.?%d*", at)
    end
    if stop then
      local words = sub(text, at, stop)
      if not settings.decode_invalid and (find(words, "^-?0[%dxX]") or find(words, "^%+")) then
        return "T_ERROR", "invalid number", at, at
      end
      local negative = byte(words) == 45
      local number = tonumber((gsub(words, "^[+-]", "")))
      return "T_NUMBER", negative and -number or number, at, stop + 1
    end
    local sign, word = 1, lower(sub(text, at, at + 8))
    local skip = 0
    if find(word, "^[+-]") then
      sign, skip = byte(word) == 45 and -1 or 1, 1
      word = sub(word, 2)
    end
    if settings.decode_invalid and find(word, "^infinity") then
      return "T_NUMBER", sign / 0, at, at + skip + 8
    elseif settings.decode_invalid and find(word, "^inf") then
      return "T_NUMBER", sign / 0, at, at + skip + 3
    elseif settings.decode_invalid and find(word, "^nan") then
      return "T_NUMBER", -(0 / 0), at, at + skip + 3
    end
    return "T_ERROR", find(letter, "[-+%d]") and "invalid number" or "invalid token", at, at
  elseif find(text, "^true", at) then
    return "T_BOOLEAN", true, at, at + 4
  elseif find(text, "^false", at) then
    return "T_BOOLEAN", false, at, at + 5
  elseif find(text, "^null", at) then
    return "T_NULL", nil, at, at + 4
  end
  return "T_ERROR", "invalid token", at, at
end

local function found(kind, value)
  return kind == "T_ERROR" and value or kind
end

local function new_array()
  return settings.marks_arrays and setmetatable({}, ARRAY) or {}
end

local read_value

local function deeper(depth, at)
  if depth > settings.decode_depth then
    error(format("Found too many nested data structures (%d) at character %d", depth, at), 0)
  end
end

local function read_object(text, at, depth, begin)
  deeper(depth, begin)
  local object = {}
  local kind, value, place, stop = token(text, at)
  if kind == "T_OBJ_END" then
    return object, stop
  end
  while true do
    if kind ~= "T_STRING" then
      wrong("object key string", found(kind, value), place)
    end
    local key = value
    kind, value, place, stop = token(text, stop)
    if kind ~= "T_COLON" then
      wrong("colon", found(kind, value), place)
    end
    kind, value, place, stop = token(text, stop)
    object[key], stop = read_value(text, kind, value, place, stop, depth)
    kind, value, place, stop = token(text, stop)
    if kind == "T_OBJ_END" then
      return object, stop
    elseif kind ~= "T_COMMA" then
      wrong("comma or object end", found(kind, value), place)
    end
    kind, value, place, stop = token(text, stop)
  end
end

local function read_array(text, at, depth, begin)
  deeper(depth, begin)
  local array = new_array()
  local kind, value, place, stop = token(text, at)
  if kind == "T_ARR_END" then
    return array, stop
  end
  local i = 1
  while true do
    array[i], stop = read_value(text, kind, value, place, stop, depth)
    kind, value, place, stop = token(text, stop)
    if kind == "T_ARR_END" then
      return array, stop
    elseif kind ~= "T_COMMA" then
      wrong("comma or array end", found(kind, value), place)
    end
    kind, value, place, stop = token(text, stop)
    i = i + 1
  end
end

function read_value(text, kind, value, place, stop, depth)
  if kind == "T_STRING" or kind == "T_NUMBER" or kind == "T_BOOLEAN" then
    return value, stop
  elseif kind == "T_OBJ_BEGIN" then
    return read_object(text, stop, depth + 1, place)
  elseif kind == "T_ARR_BEGIN" then
    return read_array(text, stop, depth + 1, place)
  elseif kind == "T_NULL" then
    return null, stop
  end
  wrong("value", found(kind, value), place)
end

-- Fast path for valid, ordinary JSON, three times faster. Other input raises an empty error and falls back to decode().
local SPACES = { [32] = true, [9] = true, [10] = true, [13] = true }
local escape_at -- where the next backslash is

local function find_escape(text, at)
  escape_at = find(text, "\\", at, true) or #text + 1
end

-- The string that starts after the quote at `at`.
local function plain_string(text, at)
  local stop = find(text, '"', at + 1, true)
  if stop and stop < escape_at then
    return sub(text, at + 1, stop - 1), stop + 1
  end
  local value
  value, stop = read_string(text, at + 1)
  if not value then
    error()
  end
  find_escape(text, stop)
  return value, stop
end

local USUAL_FIELDS = 6 -- fields preallocated for an object
local plain_value

local function plain_object(text, at, depth)
  local object = new_table(0, USUAL_FIELDS)
  local code = byte(text, at)
  while SPACES[code] do
    at = at + 1
    code = byte(text, at)
  end
  if code == 125 then
    return object, at + 1
  end
  while code == 34 do
    local key
    key, at = plain_string(text, at)
    code = byte(text, at)
    while SPACES[code] do
      at = at + 1
      code = byte(text, at)
    end
    if code ~= 58 then
      error()
    end
    object[key], at = plain_value(text, at + 1, depth)
    code = byte(text, at)
    while SPACES[code] do
      at = at + 1
      code = byte(text, at)
    end
    if code == 125 then
      return object, at + 1
    elseif code ~= 44 then
      error()
    end
    at = at + 1
    code = byte(text, at)
    while SPACES[code] do
      at = at + 1
      code = byte(text, at)
    end
  end
  error()
end

local function plain_array(text, at, depth)
  local array, count = new_array(), 0
  local code = byte(text, at)
  while SPACES[code] do
    at = at + 1
    code = byte(text, at)
  end
  if code == 93 then
    return array, at + 1
  end
  while true do
    count = count + 1
    array[count], at = plain_value(text, at, depth)
    code = byte(text, at)
    while SPACES[code] do
      at = at + 1
      code = byte(text, at)
    end
    if code == 93 then
      return array, at + 1
    elseif code ~= 44 then
      error()
    end
    at = at + 1
  end
end

function plain_value(text, at, depth)
  local code = byte(text, at)
  while SPACES[code] do
    at = at + 1
    code = byte(text, at)
  end
  if code == 34 then
    return plain_string(text, at)
  elseif code == 123 or code == 91 then
    if depth >= settings.decode_depth then
      error()
    end
    return (code == 123 and plain_object or plain_array)(text, at + 1, depth + 1)
  elseif code == 116 and sub(text, at, at + 3) == "true" then
    return true, at + 4
  elseif code == 102 and sub(text, at, at + 4) == "false" then
    return false, at + 5
  elseif code == 110 and sub(text, at, at + 3) == "null" then
    return null, at + 4
  end
  local first = code == 45 and at + 1 or at
  local whole, next_at = 0, first
  code = byte(text, first)
  while code and code >= 48 and code <= 57 do
    whole = whole * 10 + code - 48
    next_at = next_at + 1
    code = byte(text, next_at)
  end
  if next_at > first and next_at - first < 16 and (code == 44 or code == 125 or code == 93) then
    return first == at and whole or -whole, next_at
  end
  local _, stop = find(text, "^-?%d[%d%.eE+-]*", at)
  local number = stop and tonumber(sub(text, at, stop))
  if not number then
    error()
  end
  return number, stop + 1
end

local function plain_decode(text)
  find_escape(text, 1)
  local value, at = plain_value(text, 1, 0)
  while SPACES[byte(text, at)] do
    at = at + 1
  end
  if at <= #text then
    error()
  end
  return value
end

-- The library -------------------------------------------------------------------------------------------------

local function only_argument(name, ...)
  if select("#", ...) ~= 1 then
    error(format("bad argument #1 to '%s' (expected 1 argument)", name), 3)
  end
end

local SPARE_MAX = 65536 -- largest buffer kept for reuse
local spare -- reusable buffer

local function encoder(own)
  return function(...)
    settings = own
    only_argument("encode", ...)
    local quick = quick_encode and settings.precision == 14 and quick_encode((...), null, settings.encode_depth)
    if quick then
      worked(#quick)
      return quick
    end
    local out = spare or new_buffer()
    spare = nil
    local ok, problem = pcall(encode_value, (...), out, 0)
    worked(ok and #out or FAILED_STEPS)
    if not ok then
      error(problem, 2)
    end
    local text = out:get()
    if #text <= SPARE_MAX then
      spare = out
    end
    return text
  end
end

local function decode(text)
  local kind, value, place, stop = token(text, 1)
  value, stop = read_value(text, kind, value, place, stop, 0)
  local extra
  kind, extra, place = token(text, stop)
  if kind ~= "T_END" then
    wrong("the end", found(kind, extra), place)
  end
  return value
end

local function decoder(own)
  return function(...)
    settings = own
    only_argument("decode", ...)
    local text = ...
    if type(text) == "number" then
      text = tostring(text)
    elseif type(text) ~= "string" then
      error(format("bad argument #1 to 'decode' (string expected, got %s)", type(text)), 2)
    end
    local quick = quick_decode and not own.marks_arrays and quick_decode(text, null, settings.decode_depth)
    if quick then
      worked(#text)
      return quick
    end
    if #text >= 2 and (byte(text, 1) == 0 or byte(text, 2) == 0) then
      error("JSON parser does not support UTF-16 or UTF-32", 2)
    end
    local zero = find(text, "\0", 1, true)
    if zero then
      text = sub(text, 1, zero - 1) -- the C library stops at a NUL
    end
    worked(#text)
    local ok, value = pcall(plain_decode, text)
    if ok and settings.decode_invalid then
      return value
    end
    ok, value = pcall(decode, text)
    if not ok then
      error(value, 2)
    end
    return value
  end
end

-- A setting's parser returns the new value, or nil and the reason.
local function whole(low, high)
  return function(value)
    local number = tonumber(value)
    if number == nil then
      return nil, "number expected, got " .. type(value)
    elseif not (number >= low and floor(number) <= high) then
      return nil, format("expected integer between %d and %d", low, high)
    end
    return floor(number)
  end
end

local function switch(third_word)
  return function(value)
    if type(value) == "boolean" or value == third_word then
      return value
    elseif value == "on" or value == "off" then
      return value == "on"
    elseif type(value) == "string" or type(value) == "number" then
      return nil, format("invalid option '%s'", value)
    end
    return nil, "string expected, got " .. type(value)
  end
end

-- By function: the setting and the parser of each argument.
local INT_MAX = 2147483647
local SETTERS = {
  encode_max_depth = { { "encode_depth", whole(1, INT_MAX) } },
  decode_max_depth = { { "decode_depth", whole(1, INT_MAX) } },
  encode_number_precision = { { "precision", whole(1, 14) } },
  encode_keep_buffer = { { "keep_buffer", switch() } },
  encode_invalid_numbers = { { "encode_invalid", switch("null") } },
  decode_invalid_numbers = { { "decode_invalid", switch() } },
  encode_sparse_array = { { "sparse_convert", switch() }, { "sparse_ratio", whole(0, INT_MAX) }, { "sparse_safe", whole(0, INT_MAX) } },
  decode_array_with_array_mt = ARRAY and { { "marks_arrays", switch() } } or nil,
}

local function setter(own, name, arguments)
  return function(...)
    if select("#", ...) > #arguments then
      error(format("bad argument #%d to '%s' (found too many arguments)", #arguments + 1, name), 2)
    end
    local values = { ... }
    for place = 1, #arguments do
      local field, parse = unpack(arguments[place])
      if values[place] ~= nil then
        local value, reason = parse(values[place])
        if reason then
          error(format("bad argument #%d to '%s' (%s)", place, name, reason), 2)
        end
        own[field] = value
      end
      values[place] = own[field]
    end
    return unpack(values, 1, #arguments)
  end
end

-- An instance of the library. It shares nothing that a script can change with the others.
local function new()
  local own = {}
  for name, value in next, DEFAULTS do
    own[name] = value
  end
  local cjson = { _NAME = "cjson", _VERSION = "2.1.0", null = null, new = new }
  cjson.encode, cjson.decode = encoder(own), decoder(own)
  for name, arguments in next, SETTERS do
    cjson[name] = setter(own, name, arguments)
  end
  return cjson
end

if quick_encode then -- a trace would end at the call into C
  jit.off(encoder, true)
  jit.off(decoder, true)
end

return new()
