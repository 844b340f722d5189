"""Lua scripts of the kinds that rate limiters, locks and job queues run. Each keeps its keys' sizes bounded."""

SCRIPTS = {
    "fixed_window": """
        local count = redis.call('INCRBY', KEYS[1], ARGV[2])
        if count == tonumber(ARGV[2]) then redis.call('EXPIRE', KEYS[1], ARGV[1]) end
        return {count, redis.call('PTTL', KEYS[1])}
    """,
    "sliding_log": """
        local now, window, limit = tonumber(ARGV[1]), tonumber(ARGV[2]), tonumber(ARGV[3])
        redis.call('ZREMRANGEBYSCORE', KEYS[1], '-inf', now - window)
        local used = redis.call('ZCARD', KEYS[1])
        if used >= limit then
            local oldest = redis.call('ZRANGE', KEYS[1], 0, 0, 'WITHSCORES')
            return {0, tonumber(oldest[2]) + window - now}
        end
        redis.call('ZADD', KEYS[1], now, ARGV[1])
        redis.call('EXPIRE', KEYS[1], 600)
        return {1, limit - used - 1}
    """,
    "token_bucket": """
        local rate, capacity = tonumber(ARGV[1]), tonumber(ARGV[2])
        local time = redis.call('TIME')
        local now = time[1] + time[2] / 1e6
        local state = redis.call('HMGET', KEYS[1], 'tokens', 'updated')
        local tokens = tonumber(state[1]) or capacity
        tokens = math.min(capacity, tokens + math.max(0, now - (tonumber(state[2]) or now)) * rate)
        local allowed = tokens >= 1
        if allowed then tokens = tokens - 1 end
        redis.call('HSET', KEYS[1], 'tokens', tokens, 'updated', now)
        redis.call('EXPIRE', KEYS[1], 600)
        return {allowed and 1 or 0, tostring(tokens)}
    """,
    "release_lock": """
        if redis.call('GET', KEYS[1]) ~= ARGV[1] then return redis.error_reply('not the owner') end
        return redis.call('DEL', KEYS[1])
    """,
    "update_json_job": """
        local job = cjson.decode(redis.call('GET', KEYS[1]) or ARGV[1])
        job.attempts = job.attempts % 9 + 1
        job.state = 'active'
        local changed = cjson.encode(job)
        redis.call('SET', KEYS[1], changed)
        return changed
    """,
    "add_job": """
        local queue = KEYS[1]
        local options = cmsgpack.unpack(cmsgpack.pack({attempts = 3, delay = 0, backoff = {type = 'fixed'}}))
        local id = redis.call('INCR', queue .. ':id')
        redis.call('HSET', queue .. ':' .. id, 'name', 'email', 'data', ARGV[1], 'options', cjson.encode(options),
            'created', ARGV[2])
        if redis.call('HEXISTS', queue .. ':meta', 'paused') == 0 then redis.call('LPUSH', queue .. ':wait', id) end
        redis.call('XADD', queue .. ':events', 'MAXLEN', '~', 100, '*', 'event', 'waiting', 'job', id)
        return tostring(id)
    """,
    "start_job": """
        local queue = KEYS[1]
        redis.call('ZRANGEBYSCORE', queue .. ':delayed', 0, ARGV[1], 'LIMIT', 0, 100)
        local id = assert(redis.call('RPOPLPUSH', queue .. ':wait', queue .. ':active'))
        local job = queue .. ':' .. id
        redis.call('SET', job .. ':lock', ARGV[1], 'PX', 30000)
        redis.call('HSET', job, 'started', ARGV[1])
        redis.call('HINCRBY', job, 'attempts', 1)
        redis.call('XADD', queue .. ':events', 'MAXLEN', '~', 100, '*', 'event', 'active', 'job', id)
        return {redis.call('HGETALL', job), id}
    """,
    "finish_job": """
        local queue = KEYS[1]
        local id = redis.call('LINDEX', queue .. ':active', 0)
        local job = queue .. ':' .. id
        assert(redis.call('GET', job .. ':lock') == ARGV[1])
        redis.call('LREM', queue .. ':active', -1, id)
        redis.call('DEL', job, job .. ':lock')
        redis.call('XADD', queue .. ':events', 'MAXLEN', '~', 100, '*', 'event', 'completed', 'job', id)
        return redis.call('LLEN', queue .. ':wait')
    """,
    "promote_due_jobs": """
        local due = redis.call('ZRANGEBYSCORE', KEYS[1], '-inf', ARGV[1], 'LIMIT', 0, 100)
        redis.call('ZREM', KEYS[1], unpack(due))
        redis.call('RPUSH', KEYS[2], unpack(due))
        redis.call('LTRIM', KEYS[2], -100, -1)
        return #due
    """,
    "read_key": "return redis.call('GET', KEYS[1])",
}
LIBRARY = """#!lua name=bench
redis.register_function{
    function_name = 'read_key', flags = {'no-writes'}, callback = function(keys) return redis.call('GET', keys[1]) end
}"""
JOB = (
    '{"id":"7f3c9a1e5b2d4c68","queue":"default","class":"SendInvoiceEmail","attempts":1,"state":"waiting",'
    '"created_at":1766650000.125,"retry":true,"args":[184467,"user@example.com",{"locale":"en-GB","total":129.95,'
    '"items":[{"sku":"A-1001","count":2},{"sku":"B-2002","count":1}]}],"tags":["billing","email","priority"],'
    '"trace":"00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01","parent":null}'
)
