"""Sessions of the debugger of scripts, as `redis-cli --ldb` uses it, are those of the real servers byte for
byte.
"""

from __future__ import annotations

import re

import pytest

from conformance.releases import PROGRAMS, RELEASES
from support.servers import ServerAbsent, ServerProcess
from support.wire import WireClient

pytestmark = pytest.mark.peers

SCRIPT = """local a = 1
local b = {1, {2, 'x'}}
redis.call('SET', KEYS[1], 'v')
local function f(n)
  local z = n * 2
  return z
end
local c = f(5)
redis.debug('hello', a, b)
redis.breakpoint()
for i = 1, 3 do
  a = a + i
end
redis.pcall('NOSUCH') redis.pcall('INCR', KEYS[1])
local d = coroutine.wrap(function(q)
  return q
end)
d(4)
return {a, redis.call('GET', KEYS[1])}"""
LONG = "\n".join(f"local a{i} = {i}" for i in range(1, 31)) + "\nreturn a1"
ENDLESS = "while true do end"

SESSIONS: dict[str, tuple[str, str]] = {
    "brackets": ("--[[ [[\n]] local a = [[[[]]\nreturn a", "w|s|p a|e [[b[[]]|c"),
    "steps": (
        SCRIPT,
        "s|step|next|N|p|print a|p b|p nosuch|p KEYS|t|s|s|t|p|p n|c|p|s|s|s|s|s|s|s|s|s|s|s|s|s|s|s|s|s",
    ),
    "breakpoints": (SCRIPT, "b|b 5|b|b 5 12|break 99|b -5|b -5|b x|b|c|c|t|b 0|b|c"),
    "lines": (LONG, "l|b 10 20|c|l|s|l|l 25 3|l 5|list 0 1|w|whole|c|c"),
    "evaluation": (
        SCRIPT,
        "e 1+1|eval return 5, 6|e nosuch|e x =|e a|e 1/3|e 1e15|e 'a\\nb\\1'|e {1,2,{a=1}}|e nil|e true|e error('x')|"
        "e redis.status_reply('x')|e redis.setresp(3)|r hgetall h|r zscore z a|r smembers s|r get nosuch|s|c|c",
    ),
    "commands": (
        SCRIPT,
        "r get k1|redis set k1 z|r get k1|r nosuch|r|r lrange k1 0 1|r exists k1|r ping|r eval x 0|r get|r hgetall h|"
        "r lrange nosuch 0 -1|m|m 10|r echo " + "x" * 90 + "|maxlen 0|r echo " + "x" * 300 + "|m 5000|?|a",
    ),
    "an error": ("local a = 1\nlocal b = a.x.y\nreturn b", "s|s"),
    "a text that is no Lua": ("local a = \nreturn b", ""),
    "an endless loop": (ENDLESS, "c|a"),
}


def plain(raw: bytes) -> bytes:
    """Without the addresses of functions."""
    return re.sub(rb"@0x[0-9a-f]+", b"@", raw)


def session(server: ServerProcess, mode: str, script: str, requests: str) -> list[bytes]:
    # With a short threshold, a pause of the machine would interrupt the other scripts too.
    threshold_ms = 50 if script == ENDLESS else 60_000
    with server.client() as client:
        for words in (
            "FLUSHALL",
            "HSET h a 1",
            "ZADD z 1.5 a",
            "SADD s a",
            f"CONFIG SET busy-reply-threshold {threshold_ms}",
        ):
            client.call(*words.split())
        answers = [client.call("SCRIPT", "DEBUG", mode).raw, client.call("EVAL", script, "1", "k1", "a1").raw]
        for request in requests.split("|"):
            if b"<endsession>" in answers[-1]:
                break
            answers.append(plain(client.call(*request.split(" ")).raw))
        assert b"<endsession>" in answers[-1]
        answers.append(client.read().raw)
        return answers


def remains(client: WireClient) -> list[bytes]:
    return [client.call("EXISTS", "k1").raw, client.call("PING").raw]


# Valkey 9.1.0 has a new debugger, which closes the connection in these sessions.
@pytest.mark.parametrize("compat", [name for name in RELEASES if name != "valkey:9.1"])
def test_sessions_of_the_debugger_are_those_of_the_real_servers(compat: str) -> None:
    try:
        with (
            ServerProcess("gossamer", ["--compat", compat]) as ours,
            ServerProcess(PROGRAMS[compat], []) as theirs,
        ):
            for mode in ("YES", "SYNC"):
                for name, (script, requests) in SESSIONS.items():
                    if (name, compat) == ("brackets", "valkey:8.0"):
                        continue  # the build of Debian refuses the script
                    outcomes = []
                    for server in (ours, theirs):
                        answers = session(server, mode, script, requests)
                        with server.client() as client:
                            outcomes.append(answers + remains(client))
                    assert outcomes[0] == outcomes[1], f"{name}, {mode}"
    except ServerAbsent as absent:
        pytest.skip(f"{absent} is absent")
