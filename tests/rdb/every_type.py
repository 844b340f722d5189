"""A small snapshot with every type."""

import random

from gossamer.base.limits import Limits
from gossamer.datatypes.hashes import Hash
from gossamer.datatypes.lists import List
from gossamer.datatypes.sets import Set
from gossamer.datatypes.zsets import ZSet
from rdb.content import Collector, collect, read_data, write_all


def small_file(version: int = 10) -> bytes:
    """A file of some 3 KB that has every type, large and packed."""
    limits = Limits()
    limits.hash_max_listpack_entries = limits.zset_max_listpack_entries = 4
    limits.set_max_listpack_entries = limits.set_max_intset_entries = 4
    words = [b"word-%d" % number for number in range(8)]
    scores = [number / 3 for number in range(8)]
    noise = random.Random(1).randbytes(1200)
    stream = collect(read_data("redis-7.0.rdb")).databases[0][b"stream:0"]
    collector = Collector()
    collector.functions = [b"#!lua name=f\nredis.register_function('f', function() return 1 end)"]
    collector.aux = {b"redis-ver": b"7.0.15", b"redis-bits": b"64", b"used-mem": b"1234567"}
    collector.databases = {
        0: {
            b"string": b"plain", b"int": b"-30000", b"repeated": b"abcdef" * 20, b"noise": noise, b"stream": stream,
            b"list": List.from_elements(words, limits), b"big list": List.from_elements([b"x" * 300] * 6, limits),
            b"hash": Hash.from_pairs(words[:4], limits), b"big hash": Hash.from_pairs(words * 1 + words[::-1], limits),
            b"set": Set.from_members(words[:3], limits), b"big set": Set.from_members(words, limits),
            b"intset": Set.from_members([b"1", b"70000", b"-5"], limits),
        },
        3: {
            b"zset": ZSet.from_entries(words[:3], scores[:3], limits),
            b"big zset": ZSet.from_entries(words, scores, limits),
        },
    }  # fmt: skip
    collector.expires = {(0, b"string"): 1999999999999, (3, b"zset"): 12345}
    collector.idle = {b"int": 1000}
    collector.frequency = {b"set": 9}
    return write_all(collector, version)
