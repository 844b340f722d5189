-- Stand-ins for the LuaJIT features that the other Lua files use, for systems where lupa has only Lua 5.1 (macOS).
-- Runs before them.

local error, getinfo, select, setmetatable, tonumber, type, xpcall =
  error, debug.getinfo, select, setmetatable, tonumber, type, xpcall
local concat, floor, format = table.concat, math.floor, string.format

local function nothing() end
jit = { off = nothing, on = nothing, opt = { start = nothing } }

function _G.xpcall(body, handler, first, second)
  return xpcall(function()
    return (body(first, second))
  end, handler)
end

-- Count stack levels as LuaJIT does: a tail call adds none.
function _G.error(problem, level)
  local left, at = level or 1, 1
  while left > 0 do
    at = at + 1
    local frame = getinfo(at, "S")
    if not frame or frame.what ~= "tail" then
      left = left - 1
    end
  end
  error(problem, level == 0 and 0 or at)
end

-- Scripts get the original functions.
originals = { error = error, xpcall = xpcall }

package.loaded["table.new"] = function()
  return {}
end

local buffer = {}
buffer.__index = buffer

function buffer:put(first, second, third)
  local count = #self
  self[count + 1], self[count + 2], self[count + 3] = first, second, third
end

function buffer:get()
  local text = concat(self)
  for i = #self, 1, -1 do
    self[i] = nil
  end
  return text
end

package.loaded["string.buffer"] = {
  new = function()
    return setmetatable({}, buffer)
  end,
}

-- The library `bit` -------------------------------------------------------------------------------------------

local WORD = 2 ^ 32
local ROUNDER = 2 ^ 52 + 2 ^ 51 -- adding this rounds away the fraction
local abs, frexp = math.abs, math.frexp

-- The lowest 32 bits of the mantissa of that sum.
local function unsigned(name, place, ...)
  local number = tonumber((select(place, ...)) or nil)
  if not number then
    local got = place > select("#", ...) and "no value" or type((select(place, ...)))
    error(format("bad argument #%d to '%s' (number expected, got %s)", place, name, got), 3)
  end
  local bits = abs((frexp(number + ROUNDER))) * 2 ^ 53 % WORD
  return bits == bits and bits or 0
end

local function signed(bits)
  return bits >= WORD / 2 and bits - WORD or bits
end

local function common(a, b)
  local result, weight = 0, 1
  while a > 0 and b > 0 do
    local x, y = a % 2, b % 2
    result, weight, a, b = result + x * y * weight, weight * 2, (a - x) / 2, (b - y) / 2
  end
  return result
end

local function rotated(bits, count)
  return bits * 2 ^ count % WORD + floor(bits / 2 ^ (32 - count))
end

bit = {}

for name, operation in pairs({
  tobit = function(a) return a end,
  bnot = function(a) return WORD - 1 - a end,
  bswap = function(a) return common(rotated(a, 8), 0x00FF00FF) + common(rotated(a, 24), 0xFF00FF00) end,
}) do
  bit[name] = function(...)
    return signed(operation(unsigned(name, 1, ...)))
  end
end

for name, operation in pairs({
  lshift = function(a, n) return a * 2 ^ n % WORD end,
  rshift = function(a, n) return floor(a / 2 ^ n) end,
  arshift = function(a, n) return floor(signed(a) / 2 ^ n) end,
  rol = rotated,
  ror = function(a, n) return rotated(a, 32 - n) end,
}) do
  bit[name] = function(...)
    return signed(operation(unsigned(name, 1, ...), unsigned(name, 2, ...) % 32))
  end
end

for name, operation in pairs({
  band = common,
  bor = function(a, b) return a + b - common(a, b) end,
  bxor = function(a, b) return a + b - 2 * common(a, b) end,
}) do
  bit[name] = function(...)
    local result = unsigned(name, 1, ...)
    for place = 2, select("#", ...) do
      result = operation(result, unsigned(name, place, ...))
    end
    return signed(result)
  end
end
