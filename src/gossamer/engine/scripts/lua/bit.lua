-- The `bit` library: operations on 32-bit integers (results are signed). LuaJIT has it built in; only `tohex` is
-- replaced, to limit it to eight digits as in the library for Lua 5.1.

local error, format, select, sub, tonumber, type, upper =
  error, string.format, select, string.sub, tonumber, type, string.upper
local tobit = bit.tobit

local result = {}
for name, value in next, bit do
  result[name] = value
end

function result.tohex(...)
  local value, count = ...
  if tonumber(value) == nil then
    local got = select("#", ...) == 0 and "no value" or type(value)
    error(format("bad argument #1 to 'tohex' (number expected, got %s)", got), 2)
  elseif select("#", ...) > 1 and tonumber(count) == nil then
    error(format("bad argument #2 to 'tohex' (number expected, got %s)", type(count)), 2)
  end
  local digits = select("#", ...) > 1 and tobit(count) or 8
  local text = format("%08x", tobit(value) % 4294967296)
  if digits < 0 then
    digits, text = -digits, upper(text)
  end
  if digits >= 8 then
    return text
  end
  return sub(text, 9 - digits)
end

return result
