-- Conversion between RESP bytes and Lua values. Independent of the sandbox.
--
--   decode(bytes, at)                                        a value, and where the next reply begins
--   encode(value, out, depth, protocol, script_protocol)     appends the reply for a value to the list `out`
--   fits(value, accepts)                                     whether accepts(bytes) agrees as that reply grows
--   print_doubles_with(printer)                              sets how fractions are printed, which depends on the release

jit.off(true, true)
local byte, find, format, gsub, sub = string.byte, string.find, string.format, string.gsub, string.sub
local floor, next, rawget, tonumber, type = math.floor, next, rawget, tonumber, type

-- Decode RESP bytes into a Lua value. Returns the value and the offset of the next reply.
local function decode(bytes, at)
  local mark = byte(bytes, at)
  local stop = find(bytes, "\r\n", at, true)
  local line = sub(bytes, at + 1, stop - 1)
  if mark == 36 then -- $
    local size = tonumber(line)
    if size < 0 then
      return false, stop + 2
    end
    return sub(bytes, stop + 2, stop + 1 + size), stop + 4 + size
  elseif mark == 58 then -- :
    return tonumber(line), stop + 2
  elseif mark == 43 then -- +
    return { ok = line }, stop + 2
  elseif mark == 45 then -- -
    return { err = line, ignore_error_stats_update = true }, stop + 2
  elseif mark == 42 then -- *
    local count = tonumber(line)
    if count < 0 then
      return false, stop + 2
    end
    local array = {}
    at = stop + 2
    for i = 1, count do
      array[i], at = decode(bytes, at)
    end
    return array, at
  elseif mark == 95 then -- _
    return nil, stop + 2
  elseif mark == 35 then -- #
    return line == "t", stop + 2
  elseif mark == 44 then -- ,
    local number = tonumber(line)
    if line == "inf" then
      number = 1 / 0
    elseif line == "-inf" then
      number = -1 / 0
    elseif line == "nan" then
      number = 0 / 0
    end
    return { double = number }, stop + 2
  elseif mark == 40 then -- (
    return { big_number = line }, stop + 2
  elseif mark == 61 then -- =
    local size = tonumber(line)
    local text = sub(bytes, stop + 2, stop + 1 + size)
    return { verbatim_string = { format = sub(text, 1, 3), string = sub(text, 5) } }, stop + 4 + size
  elseif mark == 37 then -- %
    local map = {}
    at = stop + 2
    for _ = 1, tonumber(line) do
      local key, value
      key, at = decode(bytes, at)
      value, at = decode(bytes, at)
      if key ~= nil then
        map[key] = value
      end
    end
    return { map = map }, at
  elseif mark == 124 then -- |: an attribute, which scripts do not see
    at = stop + 2
    for _ = 1, 2 * tonumber(line) do
      local _, behind = decode(bytes, at)
      at = behind
    end
    return decode(bytes, at)
  elseif mark == 126 then -- ~
    local set = {}
    at = stop + 2
    for _ = 1, tonumber(line) do
      local member
      member, at = decode(bytes, at)
      if member ~= nil then
        set[member] = true
      end
    end
    return { set = set }, at
  end
  return nil, stop + 2
end

local NESTED_MAX = 2660 -- the C stack limit of Redis's Lua

-- Text as a single line, cut at the first NUL like a C string in Redis.
local function flat(text)
  local nul = find(text, "\0", 1, true)
  if nul then
    text = sub(text, 1, nul - 1)
  end
  return (gsub(text, "[\r\n]", " "))
end

-- The text of an error ends at the first NUL, and has no final line breaks.
local function error_text(text)
  local last = (find(text, "\0", 1, true) or #text + 1) - 1
  while last > 0 and (byte(text, last) == 10 or byte(text, last) == 13) do
    last = last - 1
  end
  return sub(text, 1, last)
end

local function integer(number)
  if number ~= number or number >= 9223372036854775808 or number < -9223372036854775808 then
    return "-9223372036854775808"
  end
  return format("%.0f", (number < 0 and -floor(-number) or floor(number)) + 0) -- never -0
end

local double_text
local function print_doubles_with(printer)
  double_text = printer
end

local function double(number)
  if number == floor(number) and number > -1e17 and number < 1e17 then
    return format("%.0f", number)
  end
  return double_text(number)
end

local encode

-- Encode a table that has one of the special fields; false if it has none.
local function encode_special(value, out, depth, protocol, script_protocol)
  local field = rawget(value, "err")
  if type(field) == "string" then
    out[#out + 1] = "-" .. flat(error_text(field)) .. "\r\n"
    return true
  end
  field = rawget(value, "ok")
  if type(field) == "string" then
    out[#out + 1] = "+" .. flat(field) .. "\r\n"
    return true
  end
  field = rawget(value, "double")
  if type(field) == "number" then
    local text = double(field)
    out[#out + 1] = protocol == 3 and "," .. text .. "\r\n" or "$" .. #text .. "\r\n" .. text .. "\r\n"
    return true
  end
  field = rawget(value, "big_number")
  if type(field) == "string" then
    local text = gsub(field, "[\r\n]", " ")
    out[#out + 1] = protocol == 3 and "(" .. text .. "\r\n" or "$" .. #text .. "\r\n" .. text .. "\r\n"
    return true
  end
  field = rawget(value, "verbatim_string")
  if type(field) == "table" then
    local kind, text = rawget(field, "format"), rawget(field, "string")
    if type(kind) == "string" and type(text) == "string" then
      if protocol == 3 then
        out[#out + 1] = "=" .. #text + 4 .. "\r\n" .. sub(kind .. "   ", 1, 3) .. ":" .. text .. "\r\n"
      else
        out[#out + 1] = "$" .. #text .. "\r\n" .. text .. "\r\n"
      end
      return true
    end
  end
  field = rawget(value, "map")
  if type(field) == "table" then
    local head = #out + 1
    out[head] = ""
    local count = 0
    for key, item in next, field do
      encode(key, out, depth + 1, protocol, script_protocol)
      encode(item, out, depth + 1, protocol, script_protocol)
      count = count + 1
    end
    out[head] = protocol == 3 and "%" .. count .. "\r\n" or "*" .. count * 2 .. "\r\n"
    return true
  end
  field = rawget(value, "set")
  if type(field) == "table" then
    local head = #out + 1
    out[head] = ""
    local count = 0
    for key in next, field do
      encode(key, out, depth + 1, protocol, script_protocol)
      count = count + 1
    end
    out[head] = (protocol == 3 and "~" or "*") .. count .. "\r\n"
    return true
  end
  return false
end

function encode(value, out, depth, protocol, script_protocol)
  if depth > NESTED_MAX then
    out[#out + 1] = "-ERR reached lua stack limit\r\n"
    return
  end
  local kind = type(value)
  if kind == "string" then
    out[#out + 1] = "$" .. #value .. "\r\n" .. value .. "\r\n"
  elseif kind == "number" then
    out[#out + 1] = ":" .. integer(value) .. "\r\n"
  elseif kind == "boolean" then
    if script_protocol == 3 and protocol == 3 then
      out[#out + 1] = value and "#t\r\n" or "#f\r\n"
    elseif value then
      out[#out + 1] = ":1\r\n"
    elseif script_protocol == 3 then
      out[#out + 1] = ":0\r\n"
    else
      out[#out + 1] = protocol == 3 and "_\r\n" or "$-1\r\n"
    end
  elseif kind == "table" then
    if not encode_special(value, out, depth, protocol, script_protocol) then
      local head = #out + 1
      out[head] = ""
      local count = 0
      while true do
        local item = rawget(value, count + 1)
        if item == nil then
          break
        end
        count = count + 1
        encode(item, out, depth + 1, protocol, script_protocol)
      end
      out[head] = "*" .. count .. "\r\n"
    end
  else
    out[#out + 1] = protocol == 3 and "_\r\n" or "$-1\r\n"
  end
end

local CHECK_BYTES = 65536
local ITEMS_MAX = 2 ^ 25 -- a self-referencing table would never end

-- A table may reference one string or table many times, so its reply can be far larger than Lua's memory. The
-- computed size is a lower bound. Beyond ITEMS_MAX the result is false even if `accepts` agreed.
local function fits(value, accepts)
  local size, checked, items = 0, CHECK_BYTES, 0
  local function add(item, depth)
    local kind = type(item)
    size = size + 3 + (kind == "string" and #item or 0)
    items = items + 1
    if size > checked then
      checked = size + CHECK_BYTES
      if items > ITEMS_MAX or not accepts(size) then
        return false
      end
    end
    if kind ~= "table" or depth >= NESTED_MAX then
      return true
    end
    local text, map, set = rawget(item, "err"), rawget(item, "map"), rawget(item, "set")
    text = type(text) == "string" and text or rawget(item, "ok")
    if type(text) == "string" or type(rawget(item, "double")) == "number" then
      return type(text) ~= "string" or add(text, depth)
    end
    local verbatim = rawget(item, "verbatim_string")
    text = rawget(item, "big_number")
    if type(text) ~= "string" and type(verbatim) == "table" and type(rawget(verbatim, "format")) == "string" then
      text = rawget(verbatim, "string")
    end
    if type(text) == "string" then
      return add(text, depth)
    end
    if type(map) == "table" or type(set) == "table" then
      local is_map = type(map) == "table"
      for key, inner in next, is_map and map or set do
        if not add(key, depth + 1) or is_map and not add(inner, depth + 1) then
          return false
        end
      end
      return true
    end
    local at = 1
    while rawget(item, at) ~= nil do
      if not add(rawget(item, at), depth + 1) then
        return false
      end
      at = at + 1
    end
    return true
  end
  return add(value, 0)
end

return decode, encode, fits, error_text, print_doubles_with
