"""Commands on single members of sorted sets: ZADD and its variants, scores, ranks, random members, ZSCAN.

Ranges are in zset_ranges.py, pops in zset_pops.py, set operations in zset_combine.py.
"""

from typing import Final, final

from librt.strings import read_f64_le
from mypy_extensions import i64, mypyc_attr

from gossamer.base.compat import Compat
from gossamer.base.errors import CommandError
from gossamer.base.intrinsics import upper
from gossamer.base.numbers import format_double_17
from gossamer.commands.arguments import double_argument, negatable_argument
from gossamer.commands.scan import (
    SCAN_ZSET,
    parse_scan_cursor,
    parse_scan_options,
    reply_empty_scan,
    reply_scan,
    scan_table_items,
)
from gossamer.commands.session import Session
from gossamer.commands.table import Command, KeySpec
from gossamer.datatypes import listpack
from gossamer.datatypes.listpack_replies import write_run
from gossamer.datatypes.zset_replies import MEMBERS, NESTED_PAIRS, begin_array, write_ranks
from gossamer.datatypes.zsets import (
    ADD_GREATER,
    ADD_IF_ABSENT,
    ADD_IF_PRESENT,
    ADD_INCREMENT,
    ADD_LESS,
    DID_ADD,
    DID_NOTHING,
    DID_UPDATE,
    IS_NAN,
    ZSet,
)
from gossamer.keyspace.events import NOTIFY_GENERIC, NOTIFY_ZSET
from gossamer.resp.errors import NOT_FLOAT, OUT_OF_RANGE, SYNTAX, wrong_arity
from gossamer.resp.writer import ReplyWriter

_NX_AND_XX: Final = b"ERR XX and NX options at the same time are not compatible"
_GT_LT_AND_NX: Final = b"ERR GT, LT, and/or NX options at the same time are not compatible"
_INCR_ONE_PAIR: Final = b"ERR INCR option supports a single increment-element pair"
_SCORE_IS_NAN: Final = b"ERR resulting score is not a number (NaN)"
_FEW_DRAWS: Final = 16
_HALF_INT64_MAX: Final = 0x7FFFFFFFFFFFFFFF // 2


def notify_changed(session: Session, key: bytes, event: bytes, changes: i64) -> None:
    """Report added, updated or removed members; each counts as one change for save points."""
    session.changed(key, NOTIFY_ZSET, event, changes)


def save_removed(session: Session, key: bytes, zset: ZSet, event: bytes, removed: i64) -> None:
    """Store a sorted set that lost members, or delete the key of an empty one, and report the change."""
    emptied = zset.length() == 0
    if emptied:
        session.db.delete(key)
    else:
        session.db.store(key, zset)
    notify_changed(session, key, event, removed)
    if emptied:
        session.notify(NOTIFY_GENERIC, b"del", key)


# -- adding and removing ----------------------------------------------------------------------------------


def zadd(session: Session, argv: list[bytes]) -> None:
    """ZADD key [NX | XX] [GT | LT] [CH] [INCR] score member [score member ...]"""
    add_members(session, argv, 0, b"zadd")


def zincrby(session: Session, argv: list[bytes]) -> None:
    """ZINCRBY key increment member"""
    add_members(session, argv, ADD_INCREMENT, b"zincr")


def add_members(session: Session, argv: list[bytes], options: i64, event: bytes) -> None:
    size: i64 = len(argv)
    first: i64 = 2
    counts_updates = False
    while first < size:
        argument = argv[first]
        if len(argument) == 0 or argument[0] <= 57:
            break  # an option never starts with a digit, sign or point
        word = upper(argument)
        if word == b"NX":
            options |= ADD_IF_ABSENT
        elif word == b"XX":
            options |= ADD_IF_PRESENT
        elif word == b"GT":
            options |= ADD_GREATER
        elif word == b"LT":
            options |= ADD_LESS
        elif word == b"INCR":
            options |= ADD_INCREMENT
        elif word == b"CH":
            counts_updates = True
        else:
            break
        first += 1
    check_add_options(options, size - first)
    if options & ADD_INCREMENT:
        event = b"zincr"
    scores: list[float] = []
    i: i64 = first
    while i < size:
        scores.append(double_argument(session, argv[i], NOT_FLOAT))
        i += 2
    key = argv[1]
    zset = session.db.lookup_zset(key, True)
    if zset is None:
        if options & ADD_IF_PRESENT:
            if options & ADD_INCREMENT:
                session.reply.null()
            else:
                session.reply.integer(0)
            return
        zset = ZSet(session.limits)
    longest: i64 = 0
    if options & ADD_IF_PRESENT:  # XX may skip a long member, but Valkey still changes the encoding
        i = first + 1
        while i < size:
            longest = max(longest, i64(len(argv[i])))
            i += 2
    if zset.expect(len(scores), longest) and zset.length() > 0:
        session.db.store(key, zset)  # the encoding may change even if no member does
    added: i64 = 0
    updated: i64 = 0
    outcome: i64 = DID_NOTHING
    i = 0
    while i < len(scores):
        outcome = zset.add(argv[first + 2 * i + 1], scores[i], options)
        if outcome == DID_ADD:
            added += 1
        elif outcome == DID_UPDATE:
            updated += 1
        elif outcome == IS_NAN:
            raise CommandError(_SCORE_IS_NAN)
        i += 1
    if added + updated > 0:
        session.db.store(key, zset)
        notify_changed(session, key, event, added + updated)
    if options & ADD_INCREMENT:
        if outcome == DID_NOTHING:
            session.reply.null()
        else:
            session.reply.double(zset.last_score)
    else:
        session.reply.integer(added + updated if counts_updates else added)


def check_add_options(options: i64, arguments: i64) -> None:
    """Raise CommandError when options exclude each other or no pairs follow them."""
    if arguments == 0 or arguments & 1:
        raise CommandError(SYNTAX)
    if options & ADD_IF_ABSENT and options & ADD_IF_PRESENT:
        raise CommandError(_NX_AND_XX)
    exclusive: i64 = options & (ADD_IF_ABSENT | ADD_GREATER | ADD_LESS)
    if exclusive & (exclusive - 1):
        raise CommandError(_GT_LT_AND_NX)
    if options & ADD_INCREMENT and arguments > 2:
        raise CommandError(_INCR_ONE_PAIR)


def zrem(session: Session, argv: list[bytes]) -> None:
    """ZREM key member [member ...]"""
    key = argv[1]
    zset = session.db.lookup_zset(key, True)
    removed: i64 = 0
    if zset is not None:
        i: i64 = 2
        while i < len(argv):
            if zset.remove(argv[i]):
                removed += 1
            i += 1
        if removed > 0:
            save_removed(session, key, zset, b"zrem", removed)
    session.reply.integer(removed)


# -- reading ----------------------------------------------------------------------------------------------


def zcard(session: Session, argv: list[bytes]) -> None:
    """ZCARD key"""
    zset = session.db.lookup_zset(argv[1], False)
    session.reply.integer(i64(0) if zset is None else zset.length())


def zscore(session: Session, argv: list[bytes]) -> None:
    """ZSCORE key member"""
    zset = session.db.lookup_zset(argv[1], False)
    if zset is None:
        session.reply.null()
    else:
        reply_score(session, zset.score(argv[2]))


def zmscore(session: Session, argv: list[bytes]) -> None:
    """ZMSCORE key member [member ...]"""
    zset = session.db.lookup_zset(argv[1], False)
    size: i64 = len(argv)
    session.reply.array(size - 2)
    i: i64 = 2
    while i < size:
        if zset is None:
            session.reply.null()
        else:
            reply_score(session, zset.score(argv[i]))
        i += 1


def reply_score(session: Session, score: float) -> None:
    if score != score:
        session.reply.null()
    else:
        session.reply.double(score)


def zrank(session: Session, argv: list[bytes]) -> None:
    """ZRANK key member [WITHSCORE]"""
    reply_rank(session, argv, False, b"zrank")


def zrevrank(session: Session, argv: list[bytes]) -> None:
    """ZREVRANK key member [WITHSCORE]"""
    reply_rank(session, argv, True, b"zrevrank")


def reply_rank(session: Session, argv: list[bytes], reverse: bool, name: bytes) -> None:
    reply = session.reply
    if len(argv) > 4:
        raise CommandError(wrong_arity(name))
    with_score = len(argv) == 4
    if with_score and upper(argv[3]) != b"WITHSCORE":
        raise CommandError(SYNTAX)
    zset = session.db.lookup_zset(argv[1], False)
    rank: i64 = i64(-1) if zset is None else zset.rank(argv[2])
    if zset is None or rank < 0:
        if with_score:
            reply.null_array()
        else:
            reply.null()
        return
    if with_score:
        reply.array(2)
    reply.integer(zset.length() - 1 - rank if reverse else rank)
    if with_score:
        reply.double(zset.score(argv[2]))


def zscan(session: Session, argv: list[bytes]) -> None:
    """ZSCAN key cursor [MATCH pattern] [COUNT count] [NOSCORES]"""
    compat: Compat = session.limits.compat
    cursor: i64 = parse_scan_cursor(session, argv[2])
    zset = session.db.lookup_zset(argv[1], False)
    if zset is None:
        reply_empty_scan(session.reply)
        return
    options = parse_scan_options(argv, 3, SCAN_ZSET, compat)
    flat: list[bytes] = []
    table = zset.table
    if table is None and options.pattern is None and not options.noscores and not zset.compact:
        session.reply.array(2)
        session.reply.bulk(b"0")
        session.reply.array(2 * zset.length())
        write_run(session.reply.out, zset.pairs, listpack.HEADER_BYTES, 2 * zset.length())
        return
    if table is None:
        flat = listpack.entries(zset.pairs)
        if zset.compact:
            flat[1::2] = [format_double_17(float(text)) for text in flat[1::2]]
        cursor = 0
    else:
        cursor = scan_table_items(table, cursor, options, flat)
    items: list[bytes] = []
    i: i64 = 0
    while i < len(flat):
        if options.accepts(flat[i]):
            items.append(flat[i])
            if not options.noscores:
                items.append(flat[i + 1] if table is None else format_double_17(read_f64_le(flat[i + 1], 0)))
        i += 2
    reply_scan(session, cursor, items)


# -- random members ---------------------------------------------------------------------------------------


def zrandmember(session: Session, argv: list[bytes]) -> None:
    """ZRANDMEMBER key [count [WITHSCORES]]"""
    reply = session.reply
    size: i64 = len(argv)
    if size == 2:
        zset = session.db.lookup_zset(argv[1], False)
        if zset is None:
            reply.null()
            return
        write_ranks(reply, zset, session.rng.below(zset.length()), 1, False, MEMBERS)
        return
    count = negatable_argument(argv[2])
    if size > 4 or (size == 4 and upper(argv[3]) != b"WITHSCORES"):
        raise CommandError(SYNTAX)
    with_scores = size == 4
    if with_scores and not -_HALF_INT64_MAX <= count <= _HALF_INT64_MAX:
        raise CommandError(OUT_OF_RANGE)
    zset = session.db.lookup_zset(argv[1], False)
    if zset is None or count == 0:
        reply.array(0)
        return
    length: i64 = zset.length()
    if count >= length:  # reply with all members in descending order, as Redis does
        write_ranks(reply, zset, 0, length, True, begin_array(reply, length, with_scores))
        return
    total: i64 = count if count > 0 else -count
    sample = Sample(zset, total, begin_array(reply, total, with_scores))
    if count > 0:
        for rank in session.rng.distinct_below(length, count):
            sample.write(reply, rank)
        return
    while (
        total > 0 and not reply.is_discarding
    ):  # members are written as they are drawn, not collected, because the count has no limit
        sample.write(reply, session.rng.below(length))
        total -= 1


@final
@mypyc_attr(acyclic=True)
class Sample:
    """Writes members by rank. For many draws from a listpack, it decodes all members once instead of seeking."""

    def __init__(self, zset: ZSet, count: i64, form: i64) -> None:
        self.zset: ZSet = zset
        self.form: i64 = form
        self.members: list[bytes] = []
        self.scores: list[float] = []
        if zset.table is None and count > _FEW_DRAWS:
            if form == MEMBERS:
                zset.collect_members(0, zset.length(), self.members)
            else:
                zset.collect(0, zset.length(), self.members, self.scores)

    def write(self, reply: ReplyWriter, rank: i64) -> None:
        if not self.members:
            write_ranks(reply, self.zset, rank, 1, False, self.form)
            return
        if self.form == NESTED_PAIRS:
            reply.array(2)
        reply.bulk(self.members[rank])
        if self.form != MEMBERS:
            reply.double(self.scores[rank])


_READ: Final = (KeySpec("RO access", 1),)
_NONDETERMINISTIC: Final = (b"nondeterministic_output",)

COMMANDS: Final = (
    Command(b"zadd", zadd, -4, "write denyoom fast", "sortedset", (KeySpec("RW update", 1),)),
    Command(b"zincrby", zincrby, 4, "write denyoom fast", "sortedset", (KeySpec("RW access update", 1),)),
    Command(b"zrem", zrem, -3, "write fast", "sortedset", (KeySpec("RW delete", 1),)),
    Command(b"zcard", zcard, 2, "readonly fast", "sortedset", (KeySpec("RO", 1),)),
    Command(b"zscore", zscore, 3, "readonly fast", "sortedset", _READ),
    Command(b"zmscore", zmscore, -3, "readonly fast", "sortedset", _READ),
    Command(b"zrank", zrank, 3, "readonly fast", "sortedset", _READ, only="before_72"),
    Command(b"zrevrank", zrevrank, 3, "readonly fast", "sortedset", _READ, only="before_72"),
    Command(b"zrank", zrank, -3, "readonly fast", "sortedset", _READ, only="since_72"),
    Command(b"zrevrank", zrevrank, -3, "readonly fast", "sortedset", _READ, only="since_72"),
    Command(b"zrandmember", zrandmember, -2, "readonly", "sortedset", _READ, _NONDETERMINISTIC),
    Command(b"zscan", zscan, -3, "readonly", "sortedset", _READ, _NONDETERMINISTIC),
)
