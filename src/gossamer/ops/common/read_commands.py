"""Which requests leave a server's data, configuration and topology unchanged.

This is an allowlist: an unknown command counts as a write. It does not rely on COMMAND INFO, which may be denied,
and whose `write` flag is missing from SHUTDOWN, CONFIG SET and CLUSTER RESET.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Sequence
from functools import cache
from typing import Final

from gossamer.resp.pipelines import skip_requests

READS: Final = frozenset(
    b"""
    asking auth command discard echo exec hello info lastsave lolwut monitor multi ping psubscribe psync pubsub
    punsubscribe quit readonly readwrite reset role select ssubscribe subscribe sunsubscribe sync time
    unsubscribe unwatch wait waitaof watch
    dbsize digest dump exists expiretime keys object pexpiretime pttl randomkey scan sort_ro touch ttl type
    bitcount bitfield_ro bitpos get getbit getrange lcs mget pfcount strlen substr eval_ro evalsha_ro fcall_ro
    hexists hexpiretime hget hgetall hkeys hlen hmget hpexpiretime hpttl hrandfield hscan hstrlen httl hvals
    lindex llen lpos lrange scard sdiff sinter sintercard sismember smembers smismember srandmember sscan sunion
    sexpiretime spexpiretime spttl sttl
    zcard zcount zdiff zinter zintercard zlexcount zmscore zrandmember zrange zrangebylex zrangebyscore zrank
    zrevrange zrevrangebylex zrevrangebyscore zrevrank zscan zscore zunion
    geodist geohash geopos georadius_ro georadiusbymember_ro geosearch xinfo xlen xpending xrange xread xrevrange
    arcount arget argetrange argrep arinfo arlastitems arlen armget arnext arop arscan clusterscan vcard vdim
    vemb vgetattr vinfo vismember vlinks vrandmember vrange vsim ft._list ft.info
    bitrangeintarray sdiffcard sunioncard
    """.split()
)
READING_SUBCOMMANDS: Final = {
    command: frozenset((b"help", *names.split()))
    for command, names in {
        b"acl": b"cat dryrun genpass getuser list log users whoami",
        b"bless": b"get scan",
        b"client": b"caching capa getname getredir id info list no-evict no-touch reply setinfo setname tracking "
        b"trackinginfo",
        b"cluster": b"count-failure-reports countkeysinslot getkeysinslot getslotmigrations info keyslot links "
        b"myid myshardid nodes replicas shards slaves slot-stats slots",
        b"commandlog": b"get len",
        b"config": b"get",
        b"debug": b"digest digest-value object",
        b"ft.config": b"get",
        b"function": b"dump list stats",
        b"himport": b"discard discardall prepare",
        b"hotkeys": b"get",
        b"latency": b"doctor graph histogram history latest",
        b"memory": b"doctor malloc-stats stats usage",
        b"module": b"list",
        b"script": b"exists show",
        b"sentinel": b"ckquorum get-master-addr-by-name get-primary-addr-by-name info-cache master masters myid "
        b"pending-scripts primaries primary replicas sentinels slaves",
        b"slowlog": b"get len",
    }.items()
}
ANY_ARGUMENTS: Final = READS | {name.upper() for name in READS}  # as the tools spell them
WITH_MEMORY: Final = ANY_ARGUMENTS | {b"MEMORY"}
BY_THIRD_ARGUMENT: Final[dict[tuple[bytes, ...], bool]] = {
    (b"acl", b"log", b"reset"): False,
    (b"cluster", b"migration", b"status"): True,
    (b"sentinel", b"config", b"get"): True,
}


@cache
def module_reads() -> frozenset[bytes]:
    from gossamer.modules.catalog import COMMANDS

    return frozenset(command.name for command in COMMANDS if "readonly" in command.flag_names)


def is_read(request: Sequence[bytes]) -> bool:
    """Whether a request is known to change nothing."""
    command = request[0].lower()
    if command == b"replconf":
        return len(request) < 2 or request[1].lower() not in (
            b"quorum",
            b"shard",
            b"group-file",
            b"write-protection",
        )  # those can write
    if command not in READING_SUBCOMMANDS:
        return command in READS or (b"." in command and command in module_reads())
    head = tuple(argument.lower() for argument in request[:3])
    return BY_THIRD_ARGUMENT.get(head, len(head) == 1 or head[1] in READING_SUBCOMMANDS[command])


def command_name(request: Sequence[bytes]) -> str:
    """`SET` or `CONFIG SET`: without the arguments, which may be secret."""
    count = 2 if request[0].lower() in READING_SUBCOMMANDS else 1
    return b" ".join(request[:count]).upper().decode("utf-8", "replace")


def first_write(data: bytes, other_reads: Container[bytes] = ()) -> str | None:
    """The name of the first command in encoded requests that may change something."""
    # The tools send MEMORY USAGE for every key, and decoding each request would triple their CPU time.
    only_measures = data.count(b"6\r\nMEMORY") == data.count(b"6\r\nMEMORY\r\n$5\r\nUSAGE\r\n")
    try:
        for request in requests_in(data, WITH_MEMORY if only_measures else ANY_ARGUMENTS):
            if not is_read(request) and request[0].lower() not in other_reads:
                return command_name(request)
    except ValueError:
        return "raw protocol data"
    return None


def requests_in(data: bytes, skipped: frozenset[bytes] = frozenset()) -> Iterator[list[bytes]]:
    """Decode complete RESP requests, except those of the `skipped` commands.

    Raises ValueError for anything else but keepalive newlines.
    """
    at = 0

    def header(marker: bytes) -> int:
        nonlocal at
        end = data.index(b"\r\n", at)
        if not data.startswith(marker, at) or not data[at + 1 : end].isdigit():
            raise ValueError
        number, at = int(data[at + 1 : end]), end + 2
        return number

    while (at := skip_requests(data, at, skipped)) < len(data):
        if data.startswith(b"\n", at):
            at += 1
            continue
        request = []
        for _ in range(header(b"*")):
            size = header(b"$")
            request.append(data[at : at + size])
            at += size + 2
        if request:
            yield request
        if at > len(data):
            raise ValueError
