"""A command that replies with an error has changed nothing, unless the real server's has changed something too.

Each call below is repeated with one argument replaced, dropped or added. The state is read before and after.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from typing import NamedTuple

import pytest

import gossamer
from support.servers import start_peer
from support.wire import WireClient

Call = tuple[str, ...]
RELEASE = "redis:8.8"
MAX = "9223372036854775807"
# `string` is a key of the wrong type for most commands, and `missing` names nothing.
EDGES = ("", "missing", "string", "-1", "0", MAX, "nan", "inf", "a b", "default")
MAIN_EDGES = ("missing", "string", "-1", MAX)


def calls(text: str) -> list[Call]:
    return [tuple(shlex.split(call)) for call in re.split(r" \| |\n", text) if call.strip()]


# The keys that a call names are created before it. `new` is not.
KEYS = {
    "string": "SET string text",
    "number": "SET number 10",
    "list": "RPUSH list a 1 b",
    "set": "SADD set a b c",
    "hash": "HSET hash f v n 5 | HPEXPIREAT hash 4000000000000 FIELDS 1 n",
    "zset": "ZADD zset 1 a -inf b",
    "geo": "GEOADD geo 13 38 a",
    "hll": "PFADD hll a b",
    "array": "ARSET array 0 a b c",
    "stream": "XADD stream 1-1 f v | XADD stream 2-1 f v | XADD stream 3-1 f v | XGROUP CREATE stream g 0"
    " | XREADGROUP GROUP g c COUNT 2 STREAMS stream >",
    "other": "XADD other 1-1 f v | XGROUP CREATE other g 0",
    "json": """JSON.SET json $ '{"n":1,"s":"a","a":[1,2],"b":{"n":1e308,"s":2,"a":[]},"c":{"n":"x"}}'""",
    "series": "TS.CREATE series LABELS a b | TS.ADD series 10 1",
    "target": "TS.CREATE target",
    "bloom": "BF.ADD bloom a",
    "cuckoo": "CF.ADD cuckoo a",
    "sketch": "CMS.INITBYDIM sketch 10 2 | CMS.INCRBY sketch a 1",
    "sketch2": "CMS.INITBYDIM sketch2 10 2 | CMS.INCRBY sketch2 b 2",
    "top": "TOPK.RESERVE top 2",
    "digest": "TDIGEST.CREATE digest | TDIGEST.ADD digest 1 2",
    "vectors": "VADD vectors VALUES 2 1 2 a",
    "words": "FT.SUGADD words hello 1",
}
DATA = """
MSET new 1 number 2 | MSETNX new 1 missing 2 | MSETEX 2 new 1 number 2 PXAT 4000000000000
SET number 1 GET PXAT 4000000000000 | SET list 1 GET
GETEX number PXAT 4000000000000 | SETEX new 1000 a | GETSET number 1
INCRBY new 1 | INCRBYFLOAT new 1 | INCREX new BYINT 1 UBOUND 5 EX 1000
SETRANGE new 1 a | SETBIT new 1 1 | DELEX number IFEQ 10
BITFIELD new SET u8 0 1 OVERFLOW SAT INCRBY i5 100 1 GET u4 0 | BITFIELD number SET u8 0 1 SET u8 800 1
BITOP AND number string list | BITOP NOT number string | PFADD new a b | PFMERGE new hll number | PFMERGE hll new hll
EXPIRE number 1000 NX | COPY list number DB 0 REPLACE | RENAME list number | MOVE list 1
SORT list LIMIT 0 2 ALPHA STORE number | SORT list STORE number
LMOVE list new LEFT RIGHT | RPOPLPUSH list new | LMPOP 2 new list LEFT COUNT 2 | LSET list 1 a | LTRIM list 1 1
LINSERT list BEFORE a b | LPOP list 2 | LREM list 1 a
SMOVE set new a | SPOP set 2 | SUNIONSTORE number set set | SINTERSTORE number new set | SDIFFSTORE number set set
HSET new a 1 b 2 | HINCRBY new n 1 | HINCRBYFLOAT new n 1 | HINCRBY hash n 1 | HINCRBYFLOAT hash n 1
HSETEX new FNX EX 1000 FIELDS 2 a 1 b 2 | HSETEX hash PXAT 4000000000001 FIELDS 2 f 1 n 2 | HGETDEL hash FIELDS 2 f n
HEXPIRE hash 1000 NX FIELDS 2 f n | HGETEX hash EX 1000 FIELDS 2 f n | HPERSIST hash FIELDS 2 n f
ZADD new 1 a 2 b | ZADD zset GT CH 5 a 2 c | ZADD zset INCR 1 b | ZINCRBY new 1 a | ZINCRBY zset 1 b
ZUNIONSTORE number 2 zset set WEIGHTS 1 2 AGGREGATE MAX | ZINTERSTORE number 2 zset set | ZDIFFSTORE number 2 zset set
ZRANGESTORE number zset 0 5 BYSCORE LIMIT 0 1 | ZMPOP 2 new zset MIN COUNT 2
ZREMRANGEBYSCORE zset 0 5 | ZPOPMIN zset 1
GEOADD new 13 38 a 14 39 b | GEOADD geo CH 12 38 a 14 39 b | GEORADIUS geo 13 38 10 km STORE number
GEOSEARCHSTORE number geo FROMMEMBER a BYRADIUS 10 km COUNT 1
XADD new MAXLEN 1 5-1 f v | XADD stream MINID ~ 3 LIMIT 5 5-1 f v
XADD stream MAXLEN 1 5-* f v | XADD new IDMP p i * f v
XDEL stream 1-1 2-1 | XACK stream g 1-1 2-1 | XTRIM stream MAXLEN = 1 | XDELEX stream DELREF IDS 2 1-1 2-1
XACKDEL stream g ACKED IDS 2 1-1 2-1 | XNACK stream g FAIL IDS 2 1-1 2-1 RETRYCOUNT 3
XCLAIM stream g d 0 1-1 2-1 LASTID 3-1 IDLE 5 RETRYCOUNT 3 FORCE | XAUTOCLAIM stream g d 0 0 COUNT 1
XGROUP CREATE new g $ MKSTREAM ENTRIESREAD 1 | XGROUP SETID stream g 3-1 ENTRIESREAD 1
XSETID stream 9-1 ENTRIESADDED 9 MAXDELETEDID 1-0 | XREADGROUP GROUP g d COUNT 1 STREAMS stream other > >
XCFGSET stream IDMP-DURATION 10 IDMP-MAXSIZE 10 | XIDMPRECORD stream p i 1-1
ARSET new 1 a b | ARMSET new 1 a 2 b | ARMSET array 1 x 2 y
ARDEL array 0 1 | ARDELRANGE array 0 0 1 2 | ARRING new 2 a b
ARSEEK array 1
"""
MODULE_DATA = """
JSON.MSET new $ 1 json $.n 2 json $.a[0] 3 | JSON.MSET json $.n 2 json $.b.x 3
JSON.SET new $ 1 NX | JSON.MERGE json $..n 2
JSON.NUMINCRBY json $..n 1e308 | JSON.NUMMULTBY json $..n 10 | JSON.NUMINCRBY json ..n 1 | JSON.STRAPPEND json ..s '"b"'
JSON.ARRAPPEND json $..a 1 2 | JSON.ARRINSERT json $..a 1 5 6 | JSON.ARRTRIM json $..a 1 1 | JSON.ARRPOP json $..a 0
TS.CREATE new RETENTION 5 CHUNK_SIZE 128 LABELS a b | TS.ADD new 1 1 RETENTION 5 ON_DUPLICATE SUM LABELS a b
TS.ALTER series RETENTION 5 CHUNK_SIZE 128 DUPLICATE_POLICY SUM IGNORE 1 1 LABELS c d
TS.ADD series 20 1 ON_DUPLICATE SUM
TS.INCRBY new 1 TIMESTAMP 20 RETENTION 5 | TS.DECRBY series 1 TIMESTAMP 20 | TS.MADD series 20 1 series 30 1
TS.CREATERULE series target AGGREGATION avg 10 0 | TS.DEL series 0 20
BF.INSERT new CAPACITY 10 ERROR 0.1 EXPANSION 2 ITEMS a b | BF.RESERVE new 0.1 10 EXPANSION 2 | BF.LOADCHUNK new 1 x
CF.INSERT new CAPACITY 10 ITEMS a b | CF.RESERVE new 10 BUCKETSIZE 2 EXPANSION 1 | CF.LOADCHUNK cuckoo 2 x
CMS.INCRBY sketch a 1 b 2 | CMS.MERGE sketch 2 sketch2 sketch2 WEIGHTS 1 2
TOPK.INCRBY top a 1 b 2 | TOPK.RESERVE new 2 8 7 0.9
TDIGEST.ADD digest 3 4
TDIGEST.MERGE new 2 digest digest COMPRESSION 10 | TDIGEST.MERGE digest 2 digest digest OVERRIDE
VADD new REDUCE 1 VALUES 2 1 2 a EF 10 SETATTR {} M 4 | VADD vectors VALUES 2 2 1 a SETATTR {} | VSETATTR vectors a {}
FT.SUGADD new hello 1 PAYLOAD p | FT.SUGADD words hello 1 INCR PAYLOAD p
"""


class Area(NamedTuple):
    """`prepare` brings the server into the same state before each call, and `observe` reads that state."""

    calls: list[Call]
    prepare: Callable[[Call], list[Call]]
    observe: Callable[[Call], list[Call]]
    has_peer: bool = True
    options: tuple[str, ...] = ()


def with_keys(text: str, has_peer: bool = True) -> Area:
    def prepare(call: Call) -> list[Call]:
        return [("FLUSHALL",), *calls("\n".join(KEYS[key] for key in KEYS if key in (*call, "string")))]

    def observe(call: Call) -> list[Call]:
        keys = [key for key in KEYS if key in (*call, "string")]
        return [("DBSIZE",), *((read, key) for key in keys for read in ("DUMP", "PEXPIRETIME"))]

    return Area(calls(text), prepare, observe, has_peer)


def area(tried: list[Call], prepare: list[Call], observe: str, **more: object) -> Area:
    return Area(tried, lambda _: prepare, lambda _: calls(observe), **more)


def library(name: str, *functions: str) -> str:
    lines = [f"redis.register_function('{each}', function() return '{name}' end)" for each in functions]
    return "\n".join([f"#!lua name={name}", *lines])


AREAS = {
    "data": with_keys(DATA),
    "modules": with_keys(MODULE_DATA, has_peer=False),
    "users": area(
        calls("ACL DELUSER app other | ACL SETUSER app off >b ~b* (+get) -set | ACL SETUSER new on +get"),
        calls("ACL DELUSER new string missing | ACL SETUSER app reset on >a +set | ACL SETUSER other"),
        "ACL LIST",
    ),
    "settings": area(
        calls("CONFIG SET maxmemory-samples 7 notify-keyspace-events KA maxmemory-policy allkeys-lru hz 20"),
        calls("CONFIG SET maxmemory-samples 5 notify-keyspace-events '' maxmemory-policy noeviction hz 10"),
        "CONFIG GET maxmemory-samples | CONFIG GET notify-* | CONFIG GET maxmemory-policy | CONFIG GET hz",
    ),
    "connection": area(
        calls("""
        HELLO 3 AUTH app a SETNAME name | HELLO 3 SETNAME name AUTH app a | AUTH app a | SELECT 1
        CLIENT TRACKING ON BCAST PREFIX b PREFIX c NOLOOP | CLIENT TRACKING ON BCAST PREFIX b PREFIX ab
        CLIENT TRACKING ON BCAST PREFIX b REDIRECT 0 | CLIENT TRACKING ON OPTIN | CLIENT SETINFO LIB-NAME name
        """),
        calls(
            "RESET | ACL SETUSER app on >a +@all | CLIENT SETINFO LIB-NAME old | CLIENT TRACKING ON BCAST PREFIX a"
        ),
        "CLIENT INFO | CLIENT TRACKINGINFO",
    ),
    "functions": area(
        [
            ("FUNCTION", "LOAD", "REPLACE", library("one", "c", "b")),
            ("FUNCTION", "LOAD", "REPLACE", library("one", "c", "c")),
            ("FUNCTION", "LOAD", "REPLACE", library("one", "c") + " error()"),
            ("FUNCTION", "LOAD", library("three", "c", "a")),
            ("FUNCTION", "FLUSH", "SYNC"),
        ],
        [
            ("FUNCTION", "FLUSH"),
            ("FUNCTION", "LOAD", library("one", "a")),
            ("FUNCTION", "LOAD", library("two", "b")),
        ],
        "FCALL a 0 | FCALL b 0 | FCALL c 0",
    ),
    "slots": area(
        calls("""
        CLUSTER ADDSLOTS 10 11 | CLUSTER ADDSLOTS 10 10 | CLUSTER DELSLOTS 1 2 | CLUSTER DELSLOTS 1 10
        CLUSTER ADDSLOTSRANGE 10 11 12 13 | CLUSTER ADDSLOTSRANGE 10 12 12 13 | CLUSTER DELSLOTSRANGE 1 2 3 10
        """),
        calls("CLUSTER FLUSHSLOTS | CLUSTER ADDSLOTSRANGE 0 5"),
        "CLUSTER SLOTS",
        options=("--cluster-enabled", "yes"),
    ),
    "indexes": area(
        calls("""
        FT.ALTER index SCHEMA ADD b TEXT WEIGHT 2 c NUMERIC SORTABLE | FT.ALTER index SCHEMA ADD b TAG a TEXT
        FT.CREATE new PREFIX 1 p SCHEMA a TEXT b VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2
        FT.ALIASUPDATE alias index | FT.ALIASADD alias index | FT.DROPINDEX index DD
        FT.SYNUPDATE index group SKIPINITIALSCAN a b | FT.CONFIG SET TIMEOUT 100
        """),
        calls(
            "FLUSHALL | FT.CREATE index SCHEMA a TEXT | FT.ALIASADD alias index | FT.CONFIG SET TIMEOUT 500"
        ),
        "FT._LIST | FT.EXPLAIN alias @a:x | FT.EXPLAIN index @b:x | FT.SYNDUMP index | FT.CONFIG GET TIMEOUT",
        has_peer=False,
    ),
}


def variations(call: Call, edges: tuple[str, ...]) -> Iterator[Call]:
    yield call
    yield (*call, "extra")
    for at in range(1, len(call)):
        yield call[:at]
        yield (*call[:at], *call[at + 1 :])
        for edge in edges:
            yield (*call[:at], edge, *call[at + 1 :])


def state(client: WireClient, reads: list[Call]) -> list[object]:
    return [
        re.findall(rb" (?:name|db|flags|user|redir|resp|lib-name)=\S*", reply.raw)
        if read == ("CLIENT", "INFO")
        else reply.raw
        for read, reply in zip(reads, client.pipeline(reads), strict=True)
    ]


def partial_effects(client: WireClient, where: Area, call: Call, tried: list[Call]) -> dict[Call, bytes]:
    """Those of the variations of a call that change the state and reply with an error, with that error."""
    found, before, reads = {}, None, where.observe(call)
    for each in tried:
        if before is None:
            assert [reply for reply in client.pipeline(where.prepare(call)) if reply.is_error] == []
            before = state(client, reads)
        reply = client.call(*each)
        if reply.is_error and state(client, reads) == before:
            continue
        if reply.is_error:
            found[each] = reply.raw
        before = None
    return found


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=[pytest.mark.peers] * where.has_peer) for name, where in AREAS.items()]
)
def test_a_refused_command_changes_no_more_than_on_the_real_server(name: str, all_cases: bool) -> None:
    where = AREAS[name]
    edges = MAIN_EDGES if name in ("data", "modules") and not all_cases else EDGES
    directives = {
        option[2:]: value for option, value in zip(where.options[::2], where.options[1::2], strict=True)
    }
    only_ours = {}
    with ExitStack() as stack:
        server = stack.enter_context(gossamer.Server(compat=RELEASE, **directives))
        ours = stack.enter_context(WireClient(server.port))
        if where.has_peer:
            theirs = stack.enter_context(stack.enter_context(start_peer(RELEASE, *where.options)).client())
        for call in where.calls:
            found = partial_effects(ours, where, call, list(variations(call, edges)))
            shared = partial_effects(theirs, where, call, list(found)) if where.has_peer else {}
            only_ours |= {" ".join(each): error for each, error in found.items() if each not in shared}
    assert not only_ours
