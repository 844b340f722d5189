-- Lua 5.1's behavior for the string conversions in which LuaJIT differs.

jit.off(true, true)
local error, select, tonumber, type, unpack = error, select, tonumber, type, unpack
local byte, find, format, gsub, match = string.byte, string.find, string.format, string.gsub, string.match

local conversions = {}
local UNSIGNED = 2 ^ 64

-- As strtoul(3): a minus sign wraps around, and too many digits give the largest number.
local function in_base(text, base)
  local sign, digits = match(text, "^%s*([-+]?)(%w+)%s*$")
  if not digits then
    return nil
  end
  digits = base == 16 and match(digits, "^0[xX](.+)") or digits
  local high, low = 0, 0 -- 32 bits each, so that only the result is rounded
  for i = 1, #digits do
    local code = byte(digits, i)
    local digit = code <= 57 and code - 48 or code % 32 + 9
    if digit >= base then
      return nil
    end
    local sum = low * base + digit
    low = sum % 2 ^ 32
    high = high * base + (sum - low) / 2 ^ 32
  end
  if high >= 2 ^ 32 then
    return UNSIGNED
  elseif sign == "-" and high + low > 0 then
    return (2 ^ 32 - high) * 2 ^ 32 - low
  end
  return high * 2 ^ 32 + low
end

-- Lua 5.1 has no binary literals, and reads a string up to its first zero byte.
function conversions.tonumber(...)
  local value, base = ...
  local kind = type(value)
  if base ~= nil and tonumber(base) ~= 10 then
    if not tonumber(base) then
      error(format("bad argument #2 to 'tonumber' (number expected, got %s)", type(base)), 2)
    elseif kind ~= "string" and kind ~= "number" then
      error(format("bad argument #1 to 'tonumber' (string expected, got %s)", kind), 2)
    end
    base = base - base % 1
    if not (base >= 2 and base <= 36) then
      error("bad argument #2 to 'tonumber' (base out of range)", 2)
    end
    return in_base(match(value, "^%Z*"), base)
  elseif kind == "string" then
    local number = tonumber(value)
    local first = number and byte(value)
    if first and (first > 48 or #value < 3 or first == 48 and byte(value, 2) < 58) then
      return number
    end
    return not find(value, "^%s*[-+]?0[bB]") and (number or tonumber(match(value, "^%Z*"))) or nil
  elseif value == nil and select("#", ...) == 0 then
    error("bad argument #1 to 'tonumber' (value expected)", 2)
  end
  return kind == "number" and value or nil
end

local ESCAPES = { ['"'] = '\\"', ["\\"] = "\\\\", ["\n"] = "\\\n", ["\r"] = "\\r", ["\0"] = "\\000" }

-- LuaJIT's %f prints wrong digits for some numbers that are so small that every precision shows only zeros.
local function is_tiny(value)
  local number = tonumber(value)
  return number and number < 1e-100 and number > -1e-100 and number ~= 0
end

function conversions.has_tiny(...)
  for i = 2, select("#", ...) do
    if is_tiny((select(i, ...))) then
      return true
    end
  end
end

-- The arguments of a valid call of string.format, with %s and a quoted string in place of each %q, and zero in place
-- of a tiny number for %f.
function conversions.for_format(pattern, ...)
  local values, place = { ... }, 0
  pattern = gsub(pattern, "%%[-+ #%d.]*(.)", function(letter)
    place = letter == "%" and place or place + 1
    if letter == "q" then
      values[place] = '"' .. gsub(values[place], '["\\\n\r%z]', ESCAPES) .. '"'
      return "%s"
    elseif letter == "f" and is_tiny(values[place]) then
      values[place] = values[place] * 0
    end
  end)
  return pattern, unpack(values, 1, place)
end

return conversions
