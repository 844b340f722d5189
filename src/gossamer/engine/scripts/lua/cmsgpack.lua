-- The `cmsgpack` library: values <-> MessagePack, with the rules of Redis's cmsgpack. A table whose keys are 1..n
-- is an array, any other a map. Tables nested deeper than 16 become nil.

local ordered, worked, -- from bounds.lua
  codecs = ... -- from lua_msgpack.h, where it was built
local quick_pack, quick_unpack = codecs.msgpack_pack, codecs.msgpack_unpack
local byte, ceil, char, concat, floor, format, sub =
  string.byte, math.ceil, string.char, table.concat, math.floor, string.format, string.sub
local error, ldexp, log, next, pcall, select, tonumber, tostring, type, unpack_values =
  error, math.ldexp, math.log, next, pcall, select, tonumber, tostring, type, unpack

local new_buffer, new_table = require("string.buffer").new, require("table.new")

local NESTED_MAX = 16

local cmsgpack = {
  _NAME = "cmsgpack",
  _VERSION = "lua-cmsgpack 0.4.0",
  _COPYRIGHT = "Gossamer's own",
  _DESCRIPTION = "MessagePack C implementation for Lua",
}

local function big_endian(number, size)
  if size == 2 then
    return char(floor(number / 256), number % 256)
  elseif size == 4 then
    return char(floor(number / 16777216), floor(number / 65536) % 256, floor(number / 256) % 256, number % 256)
  end
  local bytes = {}
  for i = size, 1, -1 do
    local low = number % 256
    bytes[i] = char(low)
    number = (number - low) / 256
  end
  return concat(bytes)
end

-- Two's complement, exact for what a double can hold.
local function negative(number, size)
  if size == 8 then
    local high = floor(number / 4294967296)
    return big_endian(high + 4294967296, 4) .. big_endian(number - high * 4294967296, 4)
  end
  return big_endian(number + 256 ^ size, size)
end

-- A number as a mantissa in [1, 2) and an exponent. The logarithm may be off by one; frexp is avoided because it is
-- not JIT-compiled.
local LOG2_E = 1.4426950408889634
local function fraction_and_exponent(number)
  local power = floor(log(number) * LOG2_E)
  local fraction = number / 2 ^ power
  if fraction >= 2 then
    return fraction / 2, power + 1
  elseif fraction < 1 then
    power = power - 1
    return number / 2 ^ power, power
  end
  return fraction, power
end

local function double_bytes(number)
  local sign = 0
  if number < 0 or number == 0 and 1 / number < 0 then
    sign, number = 1, -number
  end
  local exponent, fraction
  if number ~= number then
    sign, exponent, fraction = 1, 2047, 2 ^ 51
  elseif number == 1 / 0 then
    exponent, fraction = 2047, 0
  elseif number == 0 then
    exponent, fraction = 0, 0
  else
    local mantissa, power = fraction_and_exponent(number)
    if power < -1022 then
      exponent, fraction = 0, ldexp(number, 1074)
    else
      exponent, fraction = power + 1023, (mantissa - 1) * 2 ^ 52
    end
  end
  local high = sign * 2147483648 + exponent * 1048576 + floor(fraction / 4294967296)
  return big_endian(high, 4) .. big_endian(fraction % 4294967296, 4)
end

-- The four bytes of a number that single precision holds exactly; nil where it does not.
local function single_bytes(number)
  local sign = 0
  if number < 0 or number == 0 and 1 / number < 0 then
    sign, number = 1, -number
  end
  if number ~= number then
    return nil
  elseif number == 1 / 0 then
    return big_endian(sign * 2147483648 + 255 * 8388608, 4)
  elseif number == 0 then
    return big_endian(sign * 2147483648, 4)
  end
  local mantissa, power = fraction_and_exponent(number)
  local exponent, fraction
  if power > 127 then
    return nil
  elseif power < -126 then
    exponent, fraction = 0, ldexp(number, 149)
  else
    exponent, fraction = power + 127, (mantissa - 1) * 8388608
  end
  if fraction ~= floor(fraction) then
    return nil
  end
  return big_endian(sign * 2147483648 + exponent * 8388608 + fraction, 4)
end

local function pack_number(number, out)
  if number == floor(number) and number >= -9223372036854775808 and number < 9223372036854775808 then
    if number >= 0 then
      if number <= 127 then
        out:put(char(number))
      elseif number <= 255 then
        out:put("\204", char(number))
      elseif number <= 65535 then
        out:put("\205", big_endian(number, 2))
      elseif number <= 4294967295 then
        out:put("\206", big_endian(number, 4))
      else
        out:put("\207", big_endian(number, 8))
      end
    elseif number >= -32 then
      out:put(char(256 + number))
    elseif number >= -128 then
      out:put("\208", negative(number, 1))
    elseif number >= -32768 then
      out:put("\209", negative(number, 2))
    elseif number >= -2147483648 then
      out:put("\210", negative(number, 4))
    else
      out:put("\211", negative(number, 8))
    end
  else
    local single = single_bytes(number)
    if single then
      out:put("\202", single)
    else
      out:put("\203", double_bytes(number))
    end
  end
end

local function pack_string(text, out)
  local size = #text
  if size < 32 then
    out:put(char(160 + size), text)
  elseif size <= 255 then
    out:put("\217", char(size), text)
  elseif size <= 65535 then
    out:put("\218", big_endian(size, 2), text)
  else
    out:put("\219", big_endian(size, 4), text)
  end
end

local function array_length(t)
  local count, highest = 0, 0
  for key in next, t do
    if type(key) ~= "number" or key <= 0 or key ~= floor(key) then
      return nil
    end
    count = count + 1
    if key > highest then
      highest = key
    end
  end
  return highest == count and count or nil
end

local pack_value

local function pack_table(t, out, depth)
  local count = array_length(t)
  worked(10 + (count or 0)) -- a table may contain itself many times
  if count then
    if count <= 15 then
      out:put(char(144 + count))
    elseif count <= 65535 then
      out:put("\220", big_endian(count, 2))
    else
      out:put("\221", big_endian(count, 4))
    end
    for i = 1, count do
      pack_value(t[i], out, depth + 1)
    end
    return
  end
  local keys
  keys, count = ordered(t)
  if count <= 15 then
    out:put(char(128 + count))
  elseif count <= 65535 then
    out:put("\222", big_endian(count, 2))
  else
    out:put("\223", big_endian(count, 4))
  end
  for i = 1, count do
    pack_value(keys[i], out, depth + 1)
    pack_value(t[keys[i]], out, depth + 1)
  end
end

function pack_value(value, out, depth)
  local kind = type(value)
  if kind == "string" then
    pack_string(value, out)
  elseif kind == "number" then
    pack_number(value, out)
  elseif kind == "boolean" then
    out:put(value and "\195" or "\194")
  elseif kind == "table" and depth < NESTED_MAX then
    pack_table(value, out, depth)
  else
    out:put("\192")
  end
end

local SPARE_MAX = 65536 -- largest buffer kept for reuse
local spare -- reusable buffer; a metamethod may re-enter

function cmsgpack.pack(...)
  local count = select("#", ...)
  if count == 0 then
    error("bad argument #0 to 'pack' (MessagePack pack needs input.)", 2)
  end
  local quick = quick_pack and quick_pack(...)
  if quick then
    worked(#quick)
    return quick
  end
  local out = spare or new_buffer()
  spare = nil
  for i = 1, count do
    pack_value((select(i, ...)), out, 0)
  end
  worked(#out)
  local text = out:get()
  if #text <= SPARE_MAX then
    spare = out
  end
  return text
end

-- Reading -----------------------------------------------------------------------------------------------------

local MISSING = "Missing bytes in input."
local BAD = "Bad data format in input."
local TOO_DEEP = "stack overflow (in function mp_decode_to_lua_array)"
local TOO_MANY = "stack overflow (too many return values at once; use unpack_one or unpack_limit instead.)"

local function expect(data, at, size)
  if at + size - 1 > #data then
    error(MISSING, 0)
  end
end

local function number_at(data, at, size)
  local number = 0
  for i = at, at + size - 1 do
    number = number * 256 + byte(data, i)
  end
  return number
end

local function signed_at(data, at, size)
  if byte(data, at) < 128 then
    return number_at(data, at, size)
  end
  local complement = 0
  for i = at, at + size - 1 do
    complement = complement * 256 + 255 - byte(data, i)
  end
  return -complement - 1
end

local function single_at(data, at)
  local bits = number_at(data, at, 4)
  local sign = bits >= 2147483648 and -1 or 1
  local exponent, fraction = floor(bits / 8388608) % 256, bits % 8388608
  if exponent == 255 then
    return fraction == 0 and sign * (1 / 0) or 0 / 0
  elseif exponent == 0 then
    return sign * ldexp(fraction, -149)
  end
  return sign * ldexp(fraction + 8388608, exponent - 150)
end

local function double_at(data, at)
  local high, low = number_at(data, at, 4), number_at(data, at + 4, 4)
  local sign = high >= 2147483648 and -1 or 1
  local exponent = floor(high / 1048576) % 2048
  local fraction = high % 1048576 * 4294967296 + low
  if exponent == 2047 then
    return fraction == 0 and sign * (1 / 0) or 0 / 0
  elseif exponent == 0 then
    return sign * ldexp(fraction, -1074)
  end
  return sign * ldexp(fraction + 2 ^ 52, exponent - 1075)
end

local UNSIGNED = { [204] = 1, [205] = 2, [206] = 4 }
local SIGNED = { [208] = 1, [209] = 2, [210] = 4, [211] = 8, [207] = 8 } -- values above 2^63 become negative
local TEXTS = { [217] = 1, [218] = 2, [219] = 4 }
local ARRAYS = { [220] = 2, [221] = 4 }
local MAPS = { [222] = 2, [223] = 4 }
local DEPTH_MAX = 4000 -- stays within the stack limit

local ROOM_MAX = 64 -- most elements to preallocate: a declared length may be wrong

local read

local function read_text(data, at, size)
  expect(data, at, size)
  return sub(data, at, at + size - 1), at + size
end

local function read_array(data, at, count, depth)
  local array = new_table(count < ROOM_MAX and count or ROOM_MAX, 0)
  for i = 1, count do
    array[i], at = read(data, at, depth + 1)
  end
  return array, at
end

local function read_map(data, at, count, depth)
  local map = new_table(0, count < ROOM_MAX and count or ROOM_MAX)
  for _ = 1, count do
    local key, value
    key, at = read(data, at, depth + 1)
    value, at = read(data, at, depth + 1)
    if key == nil or key ~= key then
      error(BAD, 0)
    end
    map[key] = value
  end
  return map, at
end

function read(data, at, depth)
  if depth > DEPTH_MAX then
    error(TOO_DEEP, 0)
  end
  expect(data, at, 1)
  local mark = byte(data, at)
  at = at + 1
  if mark <= 127 then
    return mark, at
  elseif mark <= 143 then
    return read_map(data, at, mark - 128, depth)
  elseif mark <= 159 then
    return read_array(data, at, mark - 144, depth)
  elseif mark <= 191 then
    return read_text(data, at, mark - 160)
  elseif mark >= 224 then
    return mark - 256, at
  elseif mark == 192 then
    return nil, at
  elseif mark == 194 or mark == 195 then
    return mark == 195, at
  end
  local size = UNSIGNED[mark]
  if size then
    expect(data, at, size)
    return number_at(data, at, size), at + size
  end
  size = SIGNED[mark]
  if size then
    expect(data, at, size)
    return signed_at(data, at, size), at + size
  end
  if mark == 202 then
    expect(data, at, 4)
    return single_at(data, at), at + 4
  elseif mark == 203 then
    expect(data, at, 8)
    return double_at(data, at), at + 8
  end
  size = TEXTS[mark]
  if size then
    expect(data, at, size)
    return read_text(data, at + size, number_at(data, at, size))
  end
  size = ARRAYS[mark]
  if size then
    expect(data, at, size)
    return read_array(data, at + size, number_at(data, at, size), depth)
  end
  size = MAPS[mark]
  if size then
    expect(data, at, size)
    return read_map(data, at + size, number_at(data, at, size), depth)
  end
  error(BAD, 0)
end

local function text_argument(name, count, value)
  if type(value) == "number" then
    return tostring(value)
  elseif type(value) ~= "string" then
    local got = count == 0 and "no value" or type(value)
    error(format("bad argument #1 to '%s' (string expected, got %s)", name, got), 3)
  end
  return value
end

local function integer_argument(name, place, count, value)
  local number = tonumber(value)
  if not number then
    local got = count < place and "no value" or type(value)
    error(format("bad argument #%d to '%s' (number expected, got %s)", place, name, got), 3)
  end
  return number < 0 and ceil(number) or floor(number)
end

local RESULTS_MAX = 7999 -- as in Redis

-- unpack() has room for two values fewer.
local function spread(values, count)
  if count <= RESULTS_MAX - 2 then
    return unpack_values(values, 1, count)
  end
  return values[1], values[2], unpack_values(values, 3, count)
end

local function unpack_some(data, limit, offset, wants_offset, level)
  if limit < 0 or offset < 0 then
    error(format("Invalid request to unpack with offset of %d and limit of %d.", offset, #data), level)
  elseif offset > #data then
    error(format("Start offset %d greater than input length %d.", offset, #data), level)
  end
  worked(#data - offset)
  local results, count, at = {}, 0, offset + 1
  while at <= #data and (limit == 0 or count < limit) do
    if count >= RESULTS_MAX then
      error(TOO_MANY, level)
    end
    count = count + 1
    local ok, value, stop = pcall(read, data, at, 0)
    if not ok then
      error(value, level)
    end
    results[count], at = value, stop
  end
  if wants_offset then
    return at > #data and -1 or at - 1, spread(results, count)
  end
  if count == 1 then
    return results[1]
  end
  return spread(results, count)
end

function cmsgpack.unpack(...)
  local quick = quick_unpack and quick_unpack((...))
  if quick then
    worked(#(...))
    return quick
  end
  return unpack_some(text_argument("unpack", select("#", ...), ...), 0, 0, false, 2)
end

function cmsgpack.unpack_one(...)
  local count, data, offset = select("#", ...), ...
  offset = offset == nil and 0 or integer_argument("unpack_one", 2, count, offset)
  return unpack_some(text_argument("unpack_one", count, data), 1, offset, true, 2)
end

function cmsgpack.unpack_limit(...)
  local count, data, limit, offset = select("#", ...), ...
  limit = integer_argument("unpack_limit", 2, count, limit)
  offset = offset == nil and 0 or integer_argument("unpack_limit", 3, count, offset)
  return unpack_some(text_argument("unpack_limit", count, data), limit, offset, true, 2)
end

if quick_pack then -- a trace would end at the call into C
  jit.off(cmsgpack.pack)
  jit.off(cmsgpack.unpack)
end

return cmsgpack
