"""The options that XADD and XTRIM share, the trimming that they ask for, and how that trimming is propagated."""

from typing import Final, final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.errors import CommandError
from gossamer.base.intrinsics import upper
from gossamer.base.numbers import format_int
from gossamer.commands.arguments import integer_argument
from gossamer.commands.session import Session
from gossamer.commands.stream_arguments import (
    INVALID_ID,
    id_argument,
)
from gossamer.commands.stream_deletes import DELREF, KEEPREF, REFERENCE_MODES, Deletion
from gossamer.datatypes.pending_rows import RowFinder
from gossamer.datatypes.stream_ids import (
    ID_MAX,
    ID_MIN,
    LONGEST_TEXT_BYTES,
    NotAnId,
    format_id,
    make_id,
    next_id,
    parse_number,
    split_id,
)
from gossamer.datatypes.stream_nodes import ENTRY_DELETED, NodeCursor
from gossamer.datatypes.streams import Stream
from gossamer.resp.errors import SYNTAX

_TWO_STRATEGIES: Final = b"ERR syntax error, MAXLEN and MINID options at the same time are not compatible"
_NEGATIVE_MAXLEN: Final = b"ERR The MAXLEN argument must be >= 0."
_NEGATIVE_LIMIT: Final = b"ERR The LIMIT argument must be >= 0."
_LIMIT_ALONE: Final = b"ERR syntax error, LIMIT cannot be used without specifying a trimming strategy"
_LIMIT_OF_EXACT: Final = b"ERR syntax error, LIMIT cannot be used without the special ~ option"
_NO_STRATEGY: Final = b"ERR syntax error, XTRIM must be called with at least one trimming strategy"
_NO_STRATEGY_70: Final = b"ERR syntax error, XTRIM must be called with a trimming strategy"
_NO_IDEMPOTENCE: Final = (
    b"ERR IDMP and IDMPAUTO need compat redis:8.8: replicas of older releases would drop the entry"
)

TRIM_NOT: Final = 0
TRIM_MAXLEN: Final = 1
TRIM_MINID: Final = 2

_LIMIT_PER_NODE_ENTRY: Final = 100
_LIMIT_DEFAULT: Final = 10000
_LIMIT_MAX: Final = 1000000


@final
@mypyc_attr(acyclic=True)
class AddOptions:
    """The options before the fields of XADD, or all options of XTRIM."""

    def __init__(self) -> None:
        self.strategy: i64 = TRIM_NOT
        self.approximate: bool = False
        self.threshold_at: i64 = 0
        self.most: i64 = 0  # the MAXLEN threshold
        self.min_id: bytes = ID_MIN  # the MINID threshold
        self.limit: i64 = 0
        self.limit_given: bool = False
        self.must_exist: bool = False
        self.id_at: i64 = 0
        self.stream_id: bytes | None = None  # None: `*`
        self.sequence_given: bool = True
        self.mode: i64 = KEEPREF
        self.mode_at: i64 = 0  # 0: not given
        self.producer: bytes = b""  # the producer id of IDMP or IDMPAUTO
        self.producer_at: i64 = 0
        self.message: bytes = b""  # the idempotency id of IDMP
        self.deletion: Deletion | None = None  # what trimming with DELREF or ACKED has done


def parse_add_id(options: AddOptions, argument: bytes) -> None:
    """Parse the id of a new entry, whose sequence may be `*`."""
    if len(argument) > LONGEST_TEXT_BYTES:
        raise CommandError(INVALID_ID)
    text, dash, rest = split_id(argument)
    try:
        milliseconds = parse_number(text)
        sequence = 0
        if dash:
            if rest == b"*":
                options.sequence_given = False
            else:
                sequence = parse_number(rest)
    except NotAnId:
        raise CommandError(INVALID_ID) from None
    options.stream_id = make_id(milliseconds, sequence)


def parse_add_options(session: Session, argv: list[bytes], adds: bool) -> AddOptions:
    """The options from argv[2] on: for XADD (`adds`) up to and including the id, for XTRIM all."""
    options = AddOptions()
    size: i64 = len(argv)
    i: i64 = 2
    while i < size:
        argument = argv[i]
        if adds and argument == b"*":
            break
        # An option is short and starts with a letter. For anything else, such as an id, `word` is empty.
        word = argument.lower() if 0 < len(argument) <= 10 and argument[0] > 57 else b""
        has_more: bool = i + 1 < size
        if has_more and (word == b"maxlen" or word == b"minid"):
            i = parse_threshold(options, argv, i, word == b"maxlen")
        elif has_more and word == b"limit":
            i += 1
            options.limit = integer_argument(argv[i])
            if options.limit < 0:
                raise CommandError(_NEGATIVE_LIMIT)
            options.limit_given = True
        elif adds and word == b"nomkstream":
            options.must_exist = True
        elif options.mode_at == 0 and word and word in REFERENCE_MODES:
            options.mode = REFERENCE_MODES[word]
            options.mode_at = i
        elif adds and ((word == b"idmpauto" and has_more) or (word == b"idmp" and i + 2 < size)):
            i = parse_producer(session, options, argv, i)
        elif adds:
            parse_add_id(options, argument)
            if options.producer and not session.state.is_replaying():
                raise CommandError(
                    b"ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs"
                )
            break
        else:
            raise CommandError(SYNTAX)
        i += 1
    options.id_at = i
    check_limit(session, options, adds)
    return options


def parse_producer(session: Session, options: AddOptions, argv: list[bytes], i: i64) -> i64:
    """Parse IDMP or IDMPAUTO at argv[i]; returns the position of its last argument."""
    word = upper(argv[i])
    if not session.limits.compat.stream_idempotence and not session.state.is_replaying():
        raise CommandError(_NO_IDEMPOTENCE)
    if options.producer:
        raise CommandError(b"ERR syntax error, IDMP/IDMPAUTO specified multiple times")
    options.producer = argv[i + 1]
    if not options.producer:
        raise CommandError(b"ERR syntax error, %b requires a non-empty producer ID" % word)
    options.producer_at = i
    if word == b"IDMPAUTO":
        return i + 1
    options.message = argv[i + 2]
    if not options.message:
        raise CommandError(b"ERR syntax error, IDMP requires a non-empty idempotent ID")
    return i + 2


def parse_threshold(options: AddOptions, argv: list[bytes], i: i64, by_length: bool) -> i64:
    """Parse MAXLEN or MINID at argv[i]; returns the position of its last argument."""
    if options.strategy != TRIM_NOT:
        raise CommandError(_TWO_STRATEGIES)
    options.strategy = TRIM_MAXLEN if by_length else TRIM_MINID
    i += 1
    if i + 1 < i64(len(argv)) and (argv[i] == b"~" or argv[i] == b"="):
        options.approximate = argv[i] == b"~"
        i += 1
    if by_length:
        options.most = integer_argument(argv[i])
        if options.most < 0:
            raise CommandError(_NEGATIVE_MAXLEN)
    else:
        options.min_id = id_argument(argv[i])
    options.threshold_at = i
    return i


def check_limit(session: Session, options: AddOptions, adds: bool) -> None:
    """Refuse a misplaced LIMIT, and set the default where none was given."""
    if options.limit > 0 and options.strategy == TRIM_NOT:
        raise CommandError(_LIMIT_ALONE)
    if not adds and options.strategy == TRIM_NOT:
        raise CommandError(_NO_STRATEGY_70 if not session.limits.compat.since_72 else _NO_STRATEGY)
    if session.state.is_replaying():
        options.limit = 0
    elif options.limit_given:
        if not options.approximate:
            raise CommandError(_LIMIT_OF_EXACT)
    elif options.approximate:
        limit: i64 = _LIMIT_PER_NODE_ENTRY * min(session.limits.stream_node_max_entries, _LIMIT_MAX)
        options.limit = min(limit, _LIMIT_MAX) if limit > 0 else i64(_LIMIT_DEFAULT)


def trim_stream(stream: Stream, options: AddOptions) -> i64:
    """Trim the stream according to the options; returns how many entries were removed."""
    if options.mode != KEEPREF:
        return trim_by_entry(stream, options)
    if options.strategy == TRIM_MAXLEN:
        return stream.trim_to_length(options.most, options.approximate, options.limit)
    return stream.trim_below(options.min_id, options.approximate, options.limit)


def trim_by_entry(stream: Stream, options: AddOptions) -> i64:
    """Trim entry by entry, for DELREF or ACKED. The only effect of `~` here is that LIMIT applies.

    As in Redis, trimming stops after the first node that the threshold does not cover completely.
    """
    deletion = Deletion(stream)
    options.deletion = deletion
    by_length: bool = options.strategy == TRIM_MAXLEN
    read_by_all = ID_MAX
    pending: list[RowFinder] = []
    if options.mode != DELREF:
        for group in stream.groups.values():
            read_by_all = min(read_by_all, group.last_id)
            pending.append(RowFinder(group.pending))
    cursor = NodeCursor()
    index: i64 = 0
    is_whole = True
    while is_whole and index < len(stream.nodes) and (not by_length or stream.entry_count > options.most):
        live: i64 = stream.open_settled(index, cursor)
        if 0 < options.limit < len(deletion.deleted) + live:
            break
        excess: i64 = stream.entry_count - options.most if by_length else live
        if by_length:
            is_whole = live <= excess
        else:
            cursor.read(cursor.before(cursor.end))
            is_whole = cursor.stream_id() < options.min_id
        chosen: list[i64] = []
        position: i64 = cursor.first_at
        while position < cursor.end and len(chosen) < excess:
            cursor.read(position)
            if cursor.flags & ENTRY_DELETED == 0:
                stream_id = cursor.stream_id()
                if stream_id > read_by_all or (not by_length and stream_id >= options.min_id):
                    break
                if options.mode == DELREF:
                    deletion.forget_references(stream_id)
                if not is_in_any(pending, stream_id):
                    chosen.append(position)
                    deletion.deleted.append(stream_id)
            position = cursor.after()
        cursor.node = b""  # drop this reference, so that the node can be changed in place
        if stream.trim_entries(index, chosen, is_whole):
            index += 1
    stream.renew_first_id()
    return len(deletion.deleted)


def is_in_any(finders: list[RowFinder], stream_id: bytes) -> bool:
    for finder in finders:
        if finder.contains(stream_id):
            return True
    return False


def propagate_trimming(session: Session, argv: list[bytes], options: AddOptions, stream: Stream) -> None:
    """Propagate an XADD or XTRIM so that it removes the same entries on every replica."""
    deletion = options.deletion
    is_known: bool = session.limits.compat.stream_reference_modes or session.state.is_replaying()
    if deletion is not None and (options.approximate or not is_known):
        propagate_by_effect(session, argv, options, deletion)
        return
    argv = with_exact_threshold(argv, options, stream) if options.approximate else argv
    left_out: list[int] = []
    if options.producer:
        first = int(options.producer_at)
        left_out = list(range(first, first + (3 if argv[first].upper() == b"IDMP" else 2)))
    if options.mode_at != 0 and not is_known:
        left_out.append(int(options.mode_at))
    if left_out:
        argv = [word for at, word in enumerate(argv) if at not in left_out]
    session.propagate(argv)


def propagate_by_effect(session: Session, argv: list[bytes], options: AddOptions, deletion: Deletion) -> None:
    """Propagate an XADD or XTRIM as separate commands with the same effect.

    If the emulated release lacks DELREF and ACKED, XTRIM removes the entries at the start of the stream, and XDEL
    the `holes`: the deleted entries that come after one that was kept.
    """
    key = argv[1]
    stream = deletion.stream
    if options.id_at < len(argv):
        session.propagate([b"XADD", key, *argv[options.id_at :]])
    deletion.propagate_acknowledged(session, key)
    holes = [each for each in deletion.deleted if stream.entry_count > 0 and each > stream.first_id]
    if holes and holes[-1] != ID_MAX and session.limits.compat.stream_reference_modes:
        session.propagate([b"XTRIM", key, b"MINID", format_id(next_id(holes[-1])), b"ACKED"])
        return
    if holes:
        stream.max_deleted_id = max(stream.max_deleted_id, holes[-1])  # as XDEL will on the replicas
        session.db.store(key, stream)
        session.propagate([b"XDEL", key, *[format_id(each) for each in holes]])
    if len(holes) < len(deletion.deleted):
        session.propagate([b"XTRIM", key, b"MAXLEN", format_int(stream.entry_count)])


def with_exact_threshold(argv: list[bytes], options: AddOptions, stream: Stream) -> list[bytes]:
    """The command with the exact threshold that trimming reached: it removes the same entries everywhere."""
    exact = argv[:]
    exact[options.threshold_at - 1] = b"="
    if options.strategy == TRIM_MAXLEN:
        exact[options.threshold_at] = format_int(stream.entry_count)
    else:
        exact[options.threshold_at] = format_id(stream.first_kept_id())
    return exact
