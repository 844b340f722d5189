"""A server that is emptied for the next test, instead of being replaced, keeps nothing of the last one."""

import gc
import re
import socket
from collections import deque
from pathlib import Path

import pytest
import redis

import gossamer
import gossamer.fakeredis as fakeredis
from gossamer.testing.clock import is_untouched
from gossamer.testing.fakes import server_pool

LIBRARY = "#!lua name=mine\nlocal n = 0 redis.register_function('%s', function(KEYS, ARGV) %s end)"
CHANGE_LUA = """
math.randomseed(42) math.random()
collectgarbage('stop') collectgarbage('setpause', 1000)
cjson.encode_max_depth(2) cjson.decode_max_depth(2) cjson.encode_number_precision(3) cjson.encode_keep_buffer(false)
cjson.encode_invalid_numbers(true) cjson.decode_invalid_numbers(false) cjson.encode_sparse_array(true, 5, 5)
if cjson.decode_array_with_array_mt then cjson.decode_array_with_array_mt(true) end
redis.setresp(3) redis.set_repl(redis.REPL_NONE) redis.log(redis.LOG_WARNING, 'from the last test')
local seen = {}
local function spoil(t)
  if type(t) ~= 'table' or seen[t] then return end
  seen[t] = true
  for _, value in pairs(t) do spoil(value) end
  spoil(getmetatable(t))
  pcall(function() t.leak = 1 end) pcall(rawset, t, 'leak', 1)
  pcall(table.insert, t, 1) pcall(setmetatable, t, {leak = 1})
end
spoil(_G) spoil(getmetatable(''))
return 1
"""
OBSERVE_LUA = """
local found, seen = {tostring(math.random()), tostring(collectgarbage('setpause', 200))}, {}
local function list(t, path)
  if type(t) ~= 'table' or seen[t] then return end
  seen[t] = true
  local names = {}
  for name in pairs(t) do names[#names + 1] = name end
  table.sort(names, function(a, b) return tostring(a) < tostring(b) end)
  for _, name in ipairs(names) do found[#found + 1] = path .. '.' .. name list(t[name], path .. '.' .. name) end
  list(getmetatable(t), path .. '!')
end
list(_G, '') list(getmetatable(''), 'string!')
for name, setting in pairs(cjson) do
  if name:find('code_') then found[#found + 1] = name .. cjson.encode({setting()}) end
end
found[#found + 1] = type(redis.call('get', 'missing'))
table.sort(found)
return found
"""
# Fields of INFO that measure the process, or the passing of real time.
OF_THE_PROCESS = re.compile(
    r"used_cpu|.*rss|allocator_|mem_fragmentation|server_time|uptime|lru_clock|rdb_last_save_time|used_memory_peak"
    r"|used_memory_startup|eventloop|instantaneous|.*_duration|latency_percentiles|used_active_time"
)
# Attributes that no command shows: caches, cursors that are set before use, and times.
UNOBSERVABLE = re.compile(
    r"\.(known_marks|collected|recent|recent_names|spelled|spare_sandbox|spare_parser|forgotten_(changes|times)|last_command|was_requested"
    r"|at_\w+|new_extra|sweep_earliest|expire_sample|info_fields|poller|endpoints|next_port|hidden_slots"
    r"|descriptors\.limit"  # the system's limit
    r"|\w*budget\.(iteration|free_steps|left_us|charged_before_us)|budgets\.(iteration|(began|idle_since|charged|other)_us)"
    r"|backlog\.size_bytes"  # delivered messages, which the next round subtracts
    r"|(cron|client_memory)\.active"  # counted anew each second
    r"|steps_us"  # the host adjusts its clock; what a test adds is in skipped_us and travelled_us
    r"|access_now|iterations|seconds|last_second|last_save_s|now_ms|(now|last|due|woke|started|next_due|last_sample|unit_unix)_us)\b"
)


def work(client):
    """Use every kind of command after which a server is reused."""
    client.set("short", 1, px=1)
    client.set("long", "x" * 50000, ex=100)
    client.hset("hash", mapping={i: i for i in range(1000)})
    client.sadd("set", *range(100))
    client.spop("set")
    client.zadd("zset", {"a": 1})
    client.xadd("stream", {"a": 1})
    client.xgroup_create("stream", "group")
    client.execute_command("BF.ADD", "filter", 1)
    client.blpop("list", 0.15)  # cron runs meanwhile
    client.pipeline().incr("n").unlink("hash").swapdb(0, 1).set("a", 1).execute()
    client.info()
    client.time()
    with client.lock("lock"):
        client.eval(CHANGE_LUA, 1, "key", "argument")
    client.eval("for i = 1, 2e7 do end", 0)  # enters the slow log
    client.function_load(LIBRARY % ("change", CHANGE_LUA))
    client.fcall("change", 0)
    with pytest.raises(redis.ResponseError):
        client.eval("error('no')", 0)
    subscription = client.pubsub()
    subscription.psubscribe("*")
    client.publish("news", "a")
    client.execute_command("WATCH", "a")
    return subscription


def observe_all(server):
    # INFO is the first command: on a busy machine, a client's handshake can enter the slow log.
    sock = server.connect()
    sock.sendall(b"INFO everything\r\n")
    lines = sock.recv(1 << 20).decode().splitlines()[1:]  # without the length
    sock.close()
    assert "# Keyspace" in lines
    return [line for line in lines if not OF_THE_PROCESS.match(line)] + observe(server.client())


def observe(client):
    found = [client.client_id(), client.function_list(), client.pubsub_numpat(), client.keys()]
    client.sadd("set", *range(100))
    found += [client.spop("set", 10), client.eval(OBSERVE_LUA, 0)]
    client.function_load(LIBRARY % ("observe", OBSERVE_LUA))
    found += [client.fcall("observe", 0), client.config_get("*max*"), client.acl_list()]
    return found


def attributes(root):
    """Every plain value that can be reached from an object of Gossamer, by its path."""
    found, seen, waiting = {}, {}, deque([("", root)])
    while waiting:
        path, value = waiting.popleft()
        if isinstance(value, int | float | str | bytes | bytearray | None):
            found[path] = value
        elif not (callable(value) or id(value) in seen or UNOBSERVABLE.search(path)):
            seen[id(value)] = value
            if isinstance(value, dict):
                waiting += [(f"{path}[{name!r}]", item) for name, item in value.items()]
            elif type(value).__module__.startswith("gossamer"):
                names = [name for name in dir(value) if not name.startswith("__")]
                waiting += [(f"{path}.{name}", getattr(value, name, None)) for name in names]
            elif isinstance(value, set | frozenset):
                found[path] = len(value)
            elif hasattr(value, "getvalue"):
                found[path] = value.getvalue()
            elif hasattr(value, "getstate"):
                found[path] = value.getstate()
            elif hasattr(value, "__len__"):
                waiting += [(f"{path}[{i}]", value[i]) for i in range(len(value))]
    return {path: value for path, value in found.items() if not UNOBSERVABLE.search(path)}


@pytest.mark.slow
@pytest.mark.parametrize("compat", ["redis:7.2", "redis:8.8", "valkey:9.1"])
def test_a_reused_server_answers_as_a_new_one(compat):
    with gossamer.Server(compat=compat, seed=1) as used, gossamer.Server(compat=compat, seed=1) as new:
        instance, log = used.running(), used.log
        for _ in range(2):  # the second round uses the spare Lua runtimes
            subscription = work(used.client())
            used.reset()
        assert used.running() is instance and used.log == log and used.busy_clients() == []
        scripts = instance.server.engine.scripts
        assert scripts.spare_sandbox is not None
        assert observe_all(used) == observe_all(new)
        assert scripts.spare_sandbox is None
        subscription.close()


@pytest.mark.slow
@pytest.mark.parametrize("compat", ["redis:7.2", "redis:8.8", "valkey:9.1"])
def test_a_reused_server_has_the_attributes_of_a_new_one(compat):
    with gossamer.Server(compat=compat) as server:
        before = attributes(server.running())
        subscription = work(server.client())
        assert attributes(server.running()) != before
        server.reset()
        after = attributes(server.running())
        assert len(before) > 5000
        assert {path for path in before | after if before.get(path, ...) != after.get(path, ...)} == set()
        subscription.close()


@pytest.mark.slow
@pytest.mark.parametrize(
    "change",
    [
        lambda server: server.execute("CONFIG", "SET", "maxmemory", "1mb"),
        lambda server: (
            server.execute("CONFIG", "SET", "maxmemory", "1mb"),
            server.execute("CONFIG", "RESETSTAT"),
        ),
        lambda server: server.client().pipeline().config_set("maxmemory", "1mb").execute(),
        lambda server: server.execute("ACL", "SETUSER", "visitor", "on"),
        lambda server: pytest.raises(
            redis.RedisError, server.client(username="a", password="b", retry=None).ping
        ),
        lambda server: server.execute("CLIENT", "PAUSE", 100_000),
        lambda server: server.execute("SCRIPT", "DEBUG", "NO"),
        lambda server: server.execute("SAVE"),
        lambda server: server.execute("SET", "large", "x" * 2_000_000),
        lambda server: Path(server.directory, "file").touch(),
        lambda server: server.clock.shift(1000),
        lambda server: server.clock.stop(),
        lambda server: server.fail("get"),
        lambda server: server.pause(),
        lambda server: server.kill(),
        lambda server: server.restart(),
        lambda server: server.become(maxmemory="1mb"),
    ],
)
def test_a_server_with_other_changes_is_replaced(change):
    with gossamer.Server(seed=1) as used, gossamer.Server(seed=1) as new:
        instance = used.running()
        change(used)
        used.become()
        assert used.running() is not instance
        assert is_untouched(used.clock)
        assert observe_all(used) == observe_all(new)


def test_a_script_of_the_last_test_is_unknown_to_a_new_fake_client():
    gc.collect()
    server_pool.server_pool.clear()
    expected = observe(fakeredis.FakeRedis())[-4:]
    client = fakeredis.FakeRedis()
    digest, instance = client.script_load(CHANGE_LUA), client.private_server.started.running()
    client.evalsha(digest, 0)
    client.function_load(LIBRARY % ("change", CHANGE_LUA))
    del client
    gc.collect()
    client = fakeredis.FakeRedis()
    assert client.script_exists(digest) == [False] and not client.function_list()
    assert client.private_server.started.running() is instance
    assert observe(client)[-4:] == expected


def test_fake_clients_that_follow_each_other_make_their_own_random_choices():
    def choose():
        client = fakeredis.FakeRedis()
        client.sadd("set", *range(500))
        return tuple(client.srandmember("set", 20))

    assert len({choose() for _ in range(5)}) == 5


def test_a_runtime_that_has_grown_is_dropped():
    with gossamer.Server() as server:
        server.execute("EVAL", "return #string.rep('x', 3e7)", 0)
        server.reset()
        assert server.running().server.engine.scripts.spare_sandbox is None
        assert server.execute("EVAL", "return 1", 0) == 1


def test_a_reused_server_keeps_its_port_and_only_idle_connections():
    with gossamer.Server() as server, redis.Redis(port=server.port, db=1, retry=None) as idle:
        server.keeps_connections = True
        instance = server.running()
        idle.set("a", 1)
        address = idle.client_info()["addr"]
        with socket.create_connection(("127.0.0.1", server.port), 30) as busy:
            busy.sendall(b"MULTI\r\n")
            assert busy.recv(100) == b"+OK\r\n"
            server.reset()
            assert busy.recv(100) == b""
        assert server.running() is instance and idle.get("a") is None
        assert (idle.client_info()["addr"], idle.client_info()["db"]) == (address, 1)


def test_a_report_shows_no_command_of_the_last_test():
    with gossamer.Server() as server:
        for key in ("first", "second"):
            server.reset()
            server.record()
            server.client().get(key)
        report = "\n".join(server.describe())
        assert "first" not in report and report.count("second") == 1
