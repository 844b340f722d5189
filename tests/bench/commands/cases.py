"""The rows of the command benchmark: requests, and the data sets that each is measured on.

A line is one request, or up to six that together leave the data as large as it was.
`Case.variables` defines the `$names`.
"""

from __future__ import annotations

import hashlib
import random
from dataclasses import dataclass
from string import Template

from bench.commands import datasets as data
from bench.commands.datasets import Dataset
from bench.commands.scripts import JOB, LIBRARY, SCRIPTS
from bench.generator import AGAIN, NEW_ID, OWNED

DIGESTS = {name: hashlib.sha1(source.encode()).hexdigest() for name, source in SCRIPTS.items()}
SETUP = (
    *[("SCRIPT", "LOAD", source) for source in SCRIPTS.values()],
    ("ACL", "SETUSER", "app", "on", ">secret", "~cache:*", "~session:*", "~key:*", "+@all", "-@dangerous"),
    ("FUNCTION", "LOAD", "REPLACE", LIBRARY),
)


@dataclass(frozen=True)
class Case:
    group: str
    template: str
    dataset: Dataset
    note: str = ""
    greeting: str = "PING"
    reconnect: bool = False
    subscribers: int = 0

    @property
    def title(self) -> str:
        return self.template.replace("$", "") + (f" ({self.note})" if self.note else "")

    @property
    def name(self) -> str:
        return f"{self.title} [{self.dataset.name}]"

    @property
    def length(self) -> int:
        return self.template.count(";") + 1

    @property
    def has_other(self) -> bool:
        return "$other" in self.template

    def variables(self, rng: random.Random) -> dict[str, object]:
        dataset, size = self.dataset, max(1, self.dataset.size)
        number = rng.randrange(size)
        five = [(number + step * max(1, size // 5)) % size for step in range(5)]
        start = rng.randrange(max(1, size - 10))
        value = dataset.value()
        return {
            **DIGESTS,
            "key": f"key:{AGAIN}",
            "other": f"other:{AGAIN}",  # has half of the members of $key
            "target": f"target:{AGAIN}",
            "ten_keys": " ".join([f"key:{OWNED}"] * 10),
            "ten_pairs": " ".join([f"key:{OWNED} {value}"] * 10),
            "new_pairs": " ".join(f"new{n}:{AGAIN} {value}" for n in range(3)),
            "new_keys": " ".join(f"new{n}:{AGAIN}" for n in range(3)),
            "value": value,
            "size": size,
            "last_index": size - 1,
            "index": number,
            "bit": rng.randrange(size * 8 - 64) if size > 8 else 0,
            "start": start,
            "stop": start + 9,
            "member": dataset.member(number),
            "first": dataset.member(0),
            "last": dataset.member(size - 1),
            "members": " ".join(map(dataset.member, five)),
            "indexes": " ".join(map(str, five)),
            "indexed_members": " ".join(f"{n} {dataset.member(n)}" for n in five),
            "pairs": " ".join(f"{dataset.member(n)} {value}" for n in five),
            "scored_members": " ".join(f"{dataset.score(n)} {dataset.member(n)}" for n in five),
            "score": dataset.score(number),
            "any_score": dataset.score(rng.randrange(size)),
            "last_score": dataset.score(size - 1),
            "min": dataset.score(start),
            "max": dataset.score(start + 9),
            "from": f"[{dataset.member(start)}",
            "to": f"[{dataset.member(start + 9)}",
            "exactly_member": f"[{dataset.member(number)} [{dataset.member(number)}",
            "position": data.position(rng.randrange(size)),
            "id": f"{number + 1}-1",
            "new": NEW_ID,
            "entry": data.ENTRY,
            "job": JOB,
            "XREADGROUP": f"XREADGROUP GROUP workers alice COUNT 1 STREAMS key:{AGAIN} >",
            "payload": "$payload",
        }

    def requests(self, rng: random.Random, payload: bytes = b"") -> list[list[bytes]]:
        """One pass with random members. `payload` is the server's DUMP of the value."""
        line = Template(self.template).substitute(self.variables(rng))
        if OWNED not in line:
            line = line.replace(AGAIN, OWNED, 1)
        requests = [request.encode().split() for request in line.split(";")]
        return [[payload if word == b"$payload" else word for word in request] for request in requests]


def rows(group: str, datasets: tuple[Dataset, ...], lines: str, **options) -> list[Case]:
    templates = [line.strip() for line in lines.strip().splitlines()]
    return [Case(group, template, dataset, **options) for dataset in datasets for template in templates]


# fmt: off
CASES = (
    *rows("string", data.STRINGS, """
        GET $key
        SET $key $value
        SET $key $value EX 3600
        SET $key $value XX GET
        GETEX $key EX 3600
        GETSET $key $value
        GETDEL $key; SETNX $key $value
        SETEX $key 3600 $value
        PSETEX $key 3600000 $value
        MGET $ten_keys
        MSET $ten_pairs
        MSETEX 10 $ten_pairs EX 3600
        MSETNX $new_pairs; DEL $new_keys
        STRLEN $key
        DIGEST $key
        DELIFEQ $key $value; SET $key $value NX PX 30000
        DELEX $key IFEQ $value; SET $key $value NX PX 30000
    """),
    *rows("string", data.TEXTS + data.LONG_TEXTS, """
        GETRANGE $key $start $stop
        SUBSTR $key 0 49
        SETRANGE $key $start 0123456789
    """),
    *rows("string", data.TEXTS, """
        APPEND $target $value; APPEND $target $value; APPEND $target $value; DEL $target
    """),
    *rows("string", data.LONG_TEXTS, """
        GET $key
        SET $key $value
    """),
    *rows("string", (Dataset("string", "embstr", 20), Dataset("string", "raw", 200)), """
        LCS $key $other
        LCS $key $other IDX
    """),
    *rows("string", data.COUNTERS, """
        INCR $key
        DECR $target
        INCRBY $key 5
        DECRBY $target 5
        INCRBYFLOAT $target 0.25
        INCREX $key BYINT 1 EX 3600
    """),
    *rows("generic", data.TEXTS[:1], """
        EXISTS $key
        EXISTS $ten_keys
        TOUCH $ten_keys
        TYPE $key
        EXPIRE $key 3600
        PEXPIRE $key 3600000
        EXPIREAT $key 4000000000
        PEXPIREAT $key 4000000000000
        EXPIRE $key 3600; TTL $key; PTTL $key; PERSIST $key
        EXPIRE $key 3600 NX; EXPIRETIME $key; PEXPIRETIME $key
        DEL $key; SET $key $value
        UNLINK $key; SET $key $value
        RANDOMKEY
        DBSIZE
        KEYS key:*7
        KEYS *
        SCAN 0
        SCAN 0 COUNT 100
        SCAN 0 MATCH key:*7 COUNT 100
        SCAN 0 COUNT 100 TYPE string
        OBJECT REFCOUNT $key
        OBJECT IDLETIME $key
        SWAPDB 1 2
    """),
    *rows("generic", data.NOTHING, """
        MSET $new_pairs; FLUSHDB
        MSET $new_pairs; FLUSHALL
    """),
    *rows("generic", data.TEXTS + data.COLLECTIONS, """
        COPY $key $target REPLACE
        DUMP $key
        RESTORE $target 0 $payload REPLACE
    """),
    *rows("generic", data.TEXTS + data.HASHES, """
        RENAME $key $target; RENAMENX $target $key
        MOVE $key 1; SELECT 1; MOVE $key 0; SELECT 0
        OBJECT ENCODING $key
        MEMORY USAGE $key
    """),
    *rows("generic", data.TEXTS, "RESTORE-ASKING $target 0 $payload REPLACE"),
    *rows("generic", data.NUMBER_LISTS + data.INTEGER_SETS, """
        SORT $key
        SORT_RO $key DESC LIMIT 0 10
        SORT $key BY weight:* GET # GET object:*->name
        SORT $key STORE $target
    """),
    *rows("generic", data.LISTS[:3] + data.ZSETS[2:], "SORT $key ALPHA"),
    *rows("list", data.LISTS, """
        LPUSH $key $member; RPOP $key
        RPUSH $key $member; LPOP $key
        LPUSHX $key $member; LPOP $key
        RPUSHX $key $members; RPOP $key 5
        LPUSH $key $member; LTRIM $key 0 $last_index
        LLEN $key
        LINDEX $key $index
        LRANGE $key $start $stop
        LRANGE $key 0 -1
        LPOS $key $member
        LSET $key $index $member
        LINSERT $key BEFORE $member inserted; LREM $key 1 inserted
        LREM $key 0 $member; RPUSH $key $member
        LMOVE $key $key LEFT RIGHT
        RPOPLPUSH $key $other; RPOPLPUSH $other $key
        BLMOVE $key $other LEFT RIGHT 1; BRPOPLPUSH $other $key 1
        LMPOP 1 $key LEFT COUNT 5; RPUSH $key $members
        BLMPOP 1 1 $key LEFT; RPUSH $key $member
        BLPOP $key 1; RPUSH $key $member
        BRPOP $key 1; LPUSH $key $member
    """),
    *rows("hash", data.HASHES, """
        HGET $key $member
        HSET $key $member $value
        HMSET $key $pairs
        HMGET $key $members
        HDEL $key $member; HSETNX $key $member $value
        HGETDEL $key FIELDS 1 $member; HSET $key $member $value
        HGETALL $key
        HKEYS $key
        HVALS $key
        HLEN $key
        HSTRLEN $key $member
        HEXISTS $key $member
        HINCRBY $key count 1; HINCRBY $key count 1; HINCRBY $key count 1; HDEL $key count
        HINCRBYFLOAT $key sum 0.25; HINCRBYFLOAT $key sum 1.5; HINCRBYFLOAT $key sum 0.1; HDEL $key sum
        HRANDFIELD $key
        HRANDFIELD $key 5 WITHVALUES
        HSCAN $key 0 COUNT 100
    """),
    *rows("hash", data.NOTHING, "HSET $target a 1 b $value c $value d $value e $value; DEL $target"),
    *rows("hash", data.EXPIRING_HASHES, """
        HGET $key $member
        HGETALL $key
        HLEN $key
        HRANDFIELD $key
        HSET $key $member $value; HEXPIRE $key 3600 FIELDS 1 $member
        HPEXPIRE $key 3600000 FIELDS 5 $members
        HEXPIREAT $key 4000000000 FIELDS 1 $member
        HPERSIST $key FIELDS 1 $member; HPEXPIREAT $key 4000000000000 FIELDS 1 $member
        HTTL $key FIELDS 1 $member; HPTTL $key FIELDS 5 $members
        HEXPIRETIME $key FIELDS 1 $member; HPEXPIRETIME $key FIELDS 5 $members
        HGETEX $key EX 3600 FIELDS 1 $member
        HSETEX $key EX 3600 FIELDS 1 $member $value
    """),
    *rows("set", data.SETS, """
        SADD $key $member
        SREM $key $member; SADD $key $member
        SREM $key $members; SADD $key $members
        SISMEMBER $key $member
        SMISMEMBER $key $members
        SCARD $key
        SMEMBERS $key
        SPOP $key; SADD $key $new
        SRANDMEMBER $key
        SRANDMEMBER $key 5
        SMOVE $key $target $member; SMOVE $target $key $member
        SINTER $key $other
        SINTERCARD 2 $key $other
        SINTERCARD 2 $key $other LIMIT 5
        SINTERSTORE $target $key $other
        SUNION $key $other
        SUNIONSTORE $target $key $other
        SDIFF $key $other
        SDIFFSTORE $target $key $other
        SSCAN $key 0 COUNT 100
    """),
    *rows("sorted-set", data.ZSETS, """
        ZADD $key $any_score $member
        ZREM $key $member; ZADD $key $score $member
        ZINCRBY $key 15 $member
        ZCARD $key
        ZSCORE $key $member
        ZMSCORE $key $members
        ZRANK $key $member
        ZREVRANK $key $member
        ZRANDMEMBER $key 5 WITHSCORES
        ZSCAN $key 0 COUNT 100
        ZCOUNT $key $min $max
        ZRANGE $key 0 -1
        ZREVRANGE $key 0 9 WITHSCORES
        ZRANGEBYSCORE $key $min $max
        ZREVRANGEBYSCORE $key $max -inf LIMIT 0 10
        ZRANGESTORE $target $key 0 49
        ZREMRANGEBYRANK $key $index $index; ZADD $key $score $member
        ZREMRANGEBYSCORE $key $score $score; ZADD $key $score $member
        ZPOPMIN $key; ZADD $key 0 $first
        ZPOPMAX $key; ZADD $key $last_score $last
        ZMPOP 1 $key MIN; ZADD $key 0 $first
        BZPOPMIN $key 1; ZADD $key 0 $first; BZPOPMAX $key 1; ZADD $key $last_score $last
        BZMPOP 1 1 $key MIN; ZADD $key 0 $first
        ZUNION 2 $key $other WITHSCORES
        ZINTER 2 $key $other
        ZDIFF 2 $key $other
        ZINTERCARD 2 $key $other
        ZUNIONSTORE $target 2 $key $other WEIGHTS 1 2
        ZINTERSTORE $target 2 $key $other
        ZDIFFSTORE $target 2 $key $other
    """),
    *rows("sorted-set", data.FRACTIONAL_ZSETS, """
        ZADD $key $any_score $member
        ZINCRBY $key 0.1 $member
        ZSCORE $key $member
        ZRANGE $key 0 49 WITHSCORES
    """),
    *rows("sorted-set", data.LEXICAL_ZSETS, """
        ZLEXCOUNT $key $from $to
        ZRANGEBYLEX $key $from $to
        ZREVRANGEBYLEX $key $to $from
        ZREMRANGEBYLEX $key $exactly_member; ZADD $key 0 $member
    """),
    *rows("geo", data.PLACES, """
        GEOADD $key $position $member
        GEOPOS $key $members
        GEODIST $key $first $member km
        GEOHASH $key $members
        GEOSEARCH $key FROMLONLAT $position BYRADIUS 10 km ASC WITHDIST
        GEOSEARCH $key FROMMEMBER $member BYBOX 20 20 km COUNT 10 WITHCOORD
        GEOSEARCHSTORE $target $key FROMMEMBER $member BYRADIUS 10 km
        GEORADIUS $key $position 10 km; GEORADIUS_RO $key $position 10 km
        GEORADIUSBYMEMBER $key $member 10 km; GEORADIUSBYMEMBER_RO $key $member 10 km
    """),
    *rows("bitmap", data.SMALL_BITMAPS + data.BITMAPS, """
        SETBIT $key $bit 1
        GETBIT $key $bit
        BITCOUNT $key
        BITPOS $key 1 $index
        BITOP AND $target $key $other
        BITOP XOR $target $key $other
        BITOP NOT $target $key
        BITFIELD $key INCRBY u8 $bit 1 GET u16 0
        BITFIELD_RO $key GET u8 $bit
    """),
    *rows("hyperloglog", data.HYPERLOGLOGS, """
        PFADD $key $member
        PFADD $key $members
        PFCOUNT $key
        PFCOUNT $key $other
        PFMERGE $target $key $other
    """),
    *rows("stream", data.STREAMS, """
        XADD $key MAXLEN $size * $entry
        XADD $key MAXLEN ~ $size * $entry
        XADD $key * $entry; XTRIM $key MAXLEN $size
        XADD $key $new-1 $entry; XDEL $key $new-1
        XADD $key $new-1 $entry; XDELEX $key DELREF IDS 1 $new-1
        XADD $key MAXLEN ~ $size $new-1 $entry; $XREADGROUP; XACK $key workers $new-1
        XADD $key MAXLEN ~ $size ACKED $new-1 $entry; $XREADGROUP; XACK $key workers $new-1
        XADD $key $new-1 $entry; $XREADGROUP; XACKDEL $key workers IDS 1 $new-1
        XLEN $key
        XRANGE $key $id + COUNT 10
        XRANGE $key - +
        XREVRANGE $key + - COUNT 10
        XREAD COUNT 10 STREAMS $key $start-0
        XSETID $key $new-1
        XGROUP CREATE $key readers 0; XGROUP SETID $key readers $id; XGROUP DESTROY $key readers
        XGROUP CREATECONSUMER $key workers bob; XGROUP DELCONSUMER $key workers bob
        XCFGSET $key IDMP-MAXSIZE 100
        XIDMPRECORD $key producer $id $id
    """),
    *rows("stream", data.PENDING_STREAMS, """
        XPENDING $key workers
        XPENDING $key workers - + 10
        XREADGROUP GROUP workers alice COUNT 10 STREAMS $key 0
        XCLAIM $key workers bob 0 $id; XCLAIM $key workers alice 0 $id
        XAUTOCLAIM $key workers bob 0 $id COUNT 10
        XNACK $key workers FAIL IDS 1 $id; XCLAIM $key workers alice 0 $id JUSTID
        XINFO STREAM $key
        XINFO STREAM $key FULL
        XINFO GROUPS $key
        XINFO CONSUMERS $key workers
    """),
    *rows("array", data.ARRAYS, """
        ARGET $key $index
        ARSET $key $index $value
        ARMGET $key $indexes
        ARMSET $key $indexed_members
        ARGETRANGE $key $start $stop
        ARDEL $key $index; ARSET $key $index $member
        ARDELRANGE $key 0 4; ARSET $key 0 $members
        ARCOUNT $key; ARLEN $key; ARNEXT $key
        ARSEEK $key $index; ARINSERT $key $member
        ARRING $key $size $member
        ARLASTITEMS $key 10
        ARINFO $key
        ARSCAN $key 0 $size
        ARGREP $key 0 $size MATCH 77
        AROP $key 0 $size SUM
    """),
    *rows("scripting", data.NOTHING, """
        EVALSHA $fixed_window 1 $target 600 1
        EVALSHA $sliding_log 1 $target $new 2000 20
        EVALSHA $token_bucket 1 $target 10 100
        SET $target $new NX PX 30000; EVALSHA $release_lock 1 $target $new
        EVALSHA $update_json_job 1 $target $job
        EVALSHA $add_job 1 $target $job $new; EVALSHA $start_job 1 $target $new; EVALSHA $finish_job 1 $target $new
        ZADD $target 1 a 2 b 3 c 4 d 5 e; EVALSHA $promote_due_jobs 2 $target $target:ready 10
        EVAL return(1) 0
    """),
    *rows("scripting", data.TEXTS[:1], """
        EVALSHA_RO $read_key 1 $key
        FCALL read_key 1 $key
    """),
    *rows("server", data.TEXTS[:1], """
        PING
        ECHO $value
        TIME
        INFO
        INFO memory
        EXPIRE $key 3600; INFO keyspace
        CONFIG GET maxmemory
        CLIENT SETNAME worker; CLIENT ID
        CLIENT INFO
        MULTI; INCR $target; EXPIRE $target 60; EXEC
        WATCH $key; GET $key; MULTI; SET $key $value; EXEC
    """),
    *rows("server", data.TEXTS[:1], "GET $key", note="ACL user with three key patterns", greeting="AUTH app secret"),
    *rows("server", data.TEXTS[:1], "GET $key", note="a connection for each request", reconnect=True),
    *rows("server", data.NOTHING, "PUBLISH events $value", note="5 subscribers", subscribers=5),
)
# fmt: on
