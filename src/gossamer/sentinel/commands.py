"""The commands of a Sentinel: SENTINEL, PUBLISH of hello messages, ROLE.

Owns the replies and their order. SET, CONFIG and DEBUG are in settings.py. A handler gets the state machine,
the full argv and the reply writer. Must not know which client is calling.

    SUBCOMMANDS[b"ckquorum"] = Subcommand(handler, arity)     arity as in COMMAND: SENTINEL CKQUORUM m is 3
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from gossamer.base.event_log import LOG_WARNING
from gossamer.base.glob import match
from gossamer.base.numbers import is_int64, parse_int64, to_int64
from gossamer.base.peers import HELLO_CHANNEL
from gossamer.resp.errors import NOT_INTEGER, wrong_arity
from gossamer.resp.writer import ReplyWriter
from gossamer.sentinel import failover, hello, settings, voting
from gossamer.sentinel.adding import (
    BAD_QUORUM,
    InstanceError,
    add_primary,
)
from gossamer.sentinel.core import SAVE_FAILED, Listing, SentinelCore, UnsavedReply
from gossamer.sentinel.instances import (
    FAILOVER_IN_PROGRESS,
    Instance,
    current_address,
)
from gossamer.sentinel.links import release
from gossamer.sentinel.replies import HELP, fields_of, named_primary, save_and_reply
from gossamer.sentinel.resetting import reset_primary

Handler = Callable[[SentinelCore, list[bytes], ReplyWriter], None]

FEW_FOR_QUORUM: Final = b"Not enough available Sentinels to reach the specified quorum for this master"
FEW_FOR_MAJORITY: Final = b"Not enough available Sentinels to reach the majority and authorize a failover"
LISTING_MS_MAX: Final = 250
ONLY_HELLO: Final = b"ERR Only HELLO messages are accepted by Sentinel instances."


class Subcommand:
    """One subcommand of SENTINEL; `arity` counts all arguments, SENTINEL included; -3: at least 3."""

    def __init__(self, handler: Handler, arity: int) -> None:
        self.handler: Handler = handler
        self.arity: int = arity


def sentinel(core: SentinelCore, argv: list[bytes], reply: ReplyWriter) -> None:
    """SENTINEL <subcommand> ..."""
    name = argv[1].lower()
    found = SUBCOMMANDS.get(name)
    if found is None:
        reply.error(b"ERR unknown subcommand '%s'. Try SENTINEL HELP." % argv[1][:128])
    elif len(argv) != found.arity and not (found.arity < 0 and len(argv) >= -found.arity):
        reply.error(wrong_arity(b"sentinel|" + name))
    else:
        found.handler(core, argv, reply)


# -- queries
# --------------------------------------------------------------------------------------------------


def put_instances(core: SentinelCore, instances: list[Instance], reply: ReplyWriter) -> None:
    reply.array(len(instances))
    for instance in instances:
        put_instance(core, instance, reply)


def put_instance(core: SentinelCore, instance: Instance, reply: ReplyWriter) -> None:
    fields = fields_of(core, instance)
    reply.map(len(fields))
    for name, value in fields:
        reply.bulk(name)
        reply.bulk(value)


def masters(core: SentinelCore, argv: list[bytes], reply: ReplyWriter) -> None:
    """SENTINEL MASTERS. Client libraries send it for each connection after a failover, so its entries are reused.

    They are kept for ten times as long as encoding them takes. Only what changes without an event can be that old.
    """
    primaries = core.state.primaries.values()
    listing = core.listings.get(reply.protocol)
    if listing is None or not 0 <= core.now_ms - listing.made_ms < min(len(primaries) // 4, LISTING_MS_MAX):
        listing = core.listings[reply.protocol] = Listing(core.now_ms)
    if not listing.whole:
        writer = ReplyWriter()
        writer.protocol = reply.protocol
        for primary in primaries:
            if primary not in listing.entries:
                writer.out.truncate(0)
                put_instance(core, primary, writer)
                listing.entries[primary] = writer.out.getvalue()
        listing.whole = b"".join([listing.entries[primary] for primary in primaries])
    reply.array(len(primaries))
    reply.raw(listing.whole)


def master(core: SentinelCore, argv: list[bytes], reply: ReplyWriter) -> None:
    """SENTINEL MASTER name"""
    primary = named_primary(core, argv[2], reply)
    if primary is not None:
        put_instance(core, primary, reply)


def replicas(core: SentinelCore, argv: list[bytes], reply: ReplyWriter) -> None:
    """SENTINEL REPLICAS name: list the replicas that have replica-announced on."""
    primary = named_primary(core, argv[2], reply)
    if primary is not None:
        put_instances(core, [each for each in primary.replicas.values() if each.replica_announced], reply)


def sentinels(core: SentinelCore, argv: list[bytes], reply: ReplyWriter) -> None:
    """SENTINEL SENTINELS name: list the other Sentinels."""
    primary = named_primary(core, argv[2], reply)
    if primary is not None:
        put_instances(core, list(primary.sentinels.values()), reply)


def get_master_addr_by_name(core: SentinelCore, argv: list[bytes], reply: ReplyWriter) -> None:
    """SENTINEL GET-MASTER-ADDR-BY-NAME name"""
    primary = core.state.primaries.get(argv[2])
    if primary is None:
        reply.null_array()
        return
    address = current_address(primary)
    reply.bulk_array([core.state.announced(address), b"%d" % address.port])


def is_master_down_by_addr(core: SentinelCore, argv: list[bytes], reply: ReplyWriter) -> None:
    """SENTINEL IS-MASTER-DOWN-BY-ADDR ip port epoch runid: report the primary's state, and vote if asked to."""
    if not (is_int64(argv[3]) and is_int64(argv[4])):
        reply.error(NOT_INTEGER)
        return
    host, port, start = argv[2], int(to_int64(argv[3])), len(reply.out)
    down, leader, epoch = voting.answer(core, host, port, int(to_int64(argv[4])), argv[5])
    put_answer(reply, down, leader, epoch)
    primary = core.primary_at(host, port) if epoch and core.must_save else None
    if primary is not None:
        core.unsaved_replies.append(UnsavedReply(reply, start, partial(put_last_vote, primary, down)))


def put_last_vote(primary: Instance, down: bool, reply: ReplyWriter) -> None:
    put_answer(reply, down, primary.leader, primary.leader_epoch)


def put_answer(reply: ReplyWriter, down: bool, leader: bytes, epoch: int) -> None:
    reply.array(3)
    reply.integer(1 if down else 0)
    reply.bulk(leader or voting.NO_LEADER)
    reply.integer(epoch)


def ckquorum(core: SentinelCore, argv: list[bytes], reply: ReplyWriter) -> None:
    """SENTINEL CKQUORUM name"""
    primary = named_primary(core, argv[2], reply)
    if primary is None:
        return
    usable = voting.usable_sentinels(primary)
    problems = []
    if usable < primary.quorum:
        problems.append(FEW_FOR_QUORUM)
    if usable < (len(primary.sentinels) + 1) // 2 + 1:
        problems.append(FEW_FOR_MAJORITY)
    if problems:
        reply.error(b"NOQUORUM %d usable Sentinels. " % usable + b". ".join(problems))
    else:
        reply.simple(b"OK %d usable Sentinels. Quorum and failover authorization can be reached" % usable)


def info_cache(core: SentinelCore, argv: list[bytes], reply: ReplyWriter) -> None:
    """SENTINEL INFO-CACHE [name ...]: the last INFO of each primary and its replicas, with its age in ms."""
    names = set(argv[2:])
    wanted = [each for each in core.state.primaries.values() if each.name in names]
    reply.array(2 * len(wanted))
    for primary in wanted:
        reply.bulk(primary.name)
        members = [primary, *primary.replicas.values()]
        reply.array(len(members))
        for each in members:
            reply.array(2)
            reply.integer(core.now_ms - each.info_refreshed_ms if each.info_refreshed_ms else 0)
            reply.bulk_or_null(each.info or None)


def pending_scripts(core: SentinelCore, argv: list[bytes], reply: ReplyWriter) -> None:
    """SENTINEL PENDING-SCRIPTS"""
    jobs = core.backend.pending_scripts()
    reply.array(len(jobs))
    for job in jobs:
        fields = 5 if job.running or job.not_before_ms else 4
        reply.map(fields)
        reply.bulk(b"argv")
        reply.bulk_array(job.argv)
        reply.bulk(b"flags")
        reply.bulk(b"running" if job.running else b"scheduled")
        reply.bulk(b"pid")
        reply.bulk_integer(job.pid)
        if job.running:
            reply.bulk(b"run-time")
            reply.bulk_integer(core.now_ms - job.started_ms)
        elif job.not_before_ms:
            reply.bulk(b"run-delay")
            reply.bulk_integer(max(job.not_before_ms - core.now_ms, 0))
        reply.bulk(b"retry-num")
        reply.bulk_integer(job.attempts)


def myid(core: SentinelCore, argv: list[bytes], reply: ReplyWriter) -> None:
    """SENTINEL MYID"""
    reply.bulk(core.state.my_id)


# -- actions
# --------------------------------------------------------------------------------------------------


def monitor(core: SentinelCore, argv: list[bytes], reply: ReplyWriter) -> None:
    """SENTINEL MONITOR name ip port quorum"""
    state = core.state
    if not parse_int64(argv[5])[0]:
        reply.error(b"ERR Invalid quorum")
        return
    if not parse_int64(argv[4])[0]:
        reply.error(b"ERR Invalid port")
        return
    if to_int64(argv[5]) <= 0:
        reply.error(b"ERR " + BAD_QUORUM)
        return
    if core.backend.resolve(argv[3], state.resolve_hostnames) is None:
        reply.error(b"ERR Invalid IP address or hostname specified")
        return
    try:
        primary = add_primary(
            state, core.backend, argv[2], argv[3], int(to_int64(argv[4])), int(to_int64(argv[5])), core.now_ms
        )
    except InstanceError as refusal:
        reply.error(b"ERR " + refusal.reason)
        return
    # This primary may have been monitored and voted on before, so cast no vote in an epoch that has already begun.
    primary.leader_epoch = state.current_epoch
    core.event(LOG_WARNING, b"+monitor", primary, b" quorum %d" % primary.quorum)
    save_and_reply(core, reply)


def remove(core: SentinelCore, argv: list[bytes], reply: ReplyWriter) -> None:
    """SENTINEL REMOVE name"""
    primary = named_primary(core, argv[2], reply)
    if primary is None:
        return
    core.event(LOG_WARNING, b"-monitor", primary)
    del core.state.primaries[primary.name]
    core.state.unindex(primary)
    release(core, primary)
    save_and_reply(core, reply)


def reset(core: SentinelCore, argv: list[bytes], reply: ReplyWriter) -> None:
    """SENTINEL RESET pattern: forget everything that was learned."""
    found = [each for each in core.state.primaries.values() if match(argv[2], each.name, True)]
    for primary in found:
        reset_primary(core, primary, True, True)
    if found:
        core.save_settings()
    reply.integer(len(found))


def failover_now(core: SentinelCore, argv: list[bytes], reply: ReplyWriter) -> None:
    """SENTINEL FAILOVER name: start a failover without the agreement of other Sentinels.

    A client that has paused the primary sends "name IF config-epoch uptime", with the latest uptime in seconds at which
    its pause is long enough. That is one argument, so that the command keeps its arity.
    """
    words = argv[2].rsplit(b" ", 3)
    has_condition = (
        argv[2] not in core.state.primaries
        and len(words) == 4
        and words[1] == b"IF"
        and is_int64(words[2])
        and is_int64(words[3])
    )
    primary = named_primary(core, words[0] if has_condition else argv[2], reply)
    if primary is None:
        return
    uptime_s = (core.now_ms - core.started_ms) // 1000
    if primary.flags & FAILOVER_IN_PROGRESS:
        reply.error(b"INPROG Failover already in progress")
    elif has_condition and (primary.config_epoch != int(words[2]) or uptime_s > int(words[3])):
        reply.error(b"OUTDATED The configuration epoch has changed, or the deadline has passed")
    elif failover.select_replica(core, primary) is None:
        reply.error(b"NOGOODSLAVE No suitable replica to promote")
    else:
        core.log(LOG_WARNING, b"Executing user requested FAILOVER of '%s'" % primary.name)
        if failover.start(core, primary, True):
            save_and_reply(core, reply)
        else:
            reply.error(SAVE_FAILED)


def flushconfig(core: SentinelCore, argv: list[bytes], reply: ReplyWriter) -> None:
    """SENTINEL FLUSHCONFIG"""
    save_and_reply(core, reply)


def simulate_failure(core: SentinelCore, argv: list[bytes], reply: ReplyWriter) -> None:
    """SENTINEL SIMULATE-FAILURE [crash-after-election] [crash-after-promotion]"""
    state = core.state
    state.crash_after_election = False
    state.crash_after_promotion = False
    for word in argv[2:]:
        what = word.lower()
        if what == b"crash-after-election":
            state.crash_after_election = True
            after = b"being successfully elected as failover leader"
        elif what == b"crash-after-promotion":
            state.crash_after_promotion = True
            after = b"promoting the selected replica to master"
        elif what == b"help":
            reply.bulk_array([b"crash-after-election", b"crash-after-promotion"])
            return
        else:
            reply.error(b"ERR Unknown failure simulation specified")
            return
        core.log(LOG_WARNING, b"Failure simulation: this Sentinel will crash after " + after)
    reply.ok()


def help_lines(core: SentinelCore, argv: list[bytes], reply: ReplyWriter) -> None:
    """SENTINEL HELP"""
    reply.simple_array(HELP)


# -- outside SENTINEL -----------------------------------------------------------------------------------------


def publish(core: SentinelCore, argv: list[bytes], reply: ReplyWriter) -> None:
    """PUBLISH channel message: this is how other Sentinels send hello messages."""
    if argv[1] != HELLO_CHANNEL:
        reply.error(ONLY_HELLO)
        return
    hello.receive(core, argv[2])
    reply.integer(1)


def role(core: SentinelCore, argv: list[bytes], reply: ReplyWriter) -> None:
    """ROLE"""
    reply.array(2)
    reply.bulk(b"sentinel")
    reply.bulk_array(list(core.state.primaries))


SUBCOMMANDS: Final[dict[bytes, Subcommand]] = {
    b"ckquorum": Subcommand(ckquorum, 3),
    b"config": Subcommand(settings.config, -3),
    b"debug": Subcommand(settings.debug, -2),
    b"failover": Subcommand(failover_now, 3),
    b"flushconfig": Subcommand(flushconfig, 2),
    b"get-master-addr-by-name": Subcommand(get_master_addr_by_name, 3),
    b"help": Subcommand(help_lines, 2),
    b"info-cache": Subcommand(info_cache, -3),
    b"is-master-down-by-addr": Subcommand(is_master_down_by_addr, 6),
    b"master": Subcommand(master, 3),
    b"masters": Subcommand(masters, 2),
    b"monitor": Subcommand(monitor, 6),
    b"myid": Subcommand(myid, 2),
    b"pending-scripts": Subcommand(pending_scripts, 2),
    b"remove": Subcommand(remove, 3),
    b"replicas": Subcommand(replicas, 3),
    b"reset": Subcommand(reset, 3),
    b"sentinels": Subcommand(sentinels, 3),
    b"set": Subcommand(settings.set_options, -5),
    b"simulate-failure": Subcommand(simulate_failure, -3),
    b"slaves": Subcommand(replicas, 3),
}
