"""The commands that select series by their labels."""

from collections.abc import Sequence
from typing import Final

from gossamer.modules.api import Database, Session
from gossamer.modules.arguments import arity_error, refuse_option
from gossamer.modules.timeseries.aggregation import FIRST, LAST, NAMES, TWA, reduce_runs
from gossamer.modules.timeseries.index import select
from gossamer.modules.timeseries.keys import failure, peek
from gossamer.modules.timeseries.labels import label_pairs, label_value
from gossamer.modules.timeseries.ranges import KEYWORDS, RangeQuery
from gossamer.modules.timeseries.reads import reply_last
from gossamer.modules.timeseries.samples import limited, reply_rows
from gossamer.modules.timeseries.series import Series
from gossamer.resp.writer import ReplyWriter

_ENDS_OF_NAMES: Final = frozenset((*KEYWORDS, b"WITHLABELS", b"EXCLUDEEMPTY", b"GROUPBY"))


def begin_entries(reply: ReplyWriter, count: int) -> None:
    """A map in RESP3; in RESP2, an array of arrays that each begin with the name."""
    if reply.protocol == 2:
        reply.array(count)
    else:
        reply.map(count)


def begin_entry(reply: ReplyWriter, name: bytes, fields: int) -> None:
    if reply.protocol == 2:
        reply.array(fields + 1)
        reply.bulk(name)
    else:
        reply.bulk(name)
        reply.array(fields)


def reply_labels(reply: ReplyWriter, labels: Sequence[tuple[bytes, bytes | None]]) -> None:
    begin_entries(reply, len(labels))
    for name, value in labels:
        if reply.protocol == 2:
            reply.array(2)
        reply.bulk(name)
        reply.bulk_or_null(value)


def _selected(db: Database, key: bytes) -> Series:
    """Look up one series. That may decode a copy of it, so to save memory, callers hold only one series at a time."""
    series = peek(db, key)
    assert series is not None
    return series


def _parse_flag(words: list[bytes], flag: bytes) -> bool:
    count = len(words)
    words[:] = [word for word in words if word.upper() != flag]
    return len(words) < count


def _position(words: list[bytes], keyword: bytes) -> int:
    return next((at for at, word in enumerate(words) if word.upper() == keyword), len(words))


class LabelChoice:
    """Parses WITHLABELS or SELECTED_LABELS, and removes it from `options`."""

    def __init__(self, options: list[bytes]) -> None:
        start = _position(options, b"SELECTED_LABELS")
        end = start + 1
        while end < len(options) and options[end].upper() not in _ENDS_OF_NAMES:
            end += 1
        self.names = options[start + 1 : end]
        if start < len(options) and not self.names:
            raise failure(b"SELECT_LABELS should have at least 1 parameter")
        del options[start:end]
        self.everything = _parse_flag(options, b"WITHLABELS")
        if self.everything and self.names:
            raise failure(b"cannot accept WITHLABELS and SELECT_LABELS together")

    def reply_stored(self, reply: ReplyWriter, labels: bytes) -> None:
        self.reply(reply, label_pairs(labels) if self.names or self.everything else [])

    def reply(self, reply: ReplyWriter, labels: list[tuple[bytes, bytes]]) -> None:
        if self.names:
            known = dict(reversed(labels))
            reply_labels(reply, [(name, known.get(name)) for name in self.names])
        else:
            reply_labels(reply, labels if self.everything else ())


def queryindex(session: Session, argv: list[bytes]) -> None:
    keys = list(select(session, argv, argv[1:], False))
    session.reply.set(len(keys))
    session.reply.bulks(keys)


def querylabels(session: Session, argv: list[bytes]) -> None:
    at = {b"LABELS": 2, b"VALUES": 3}.get(argv[1].upper())
    if at is None:
        raise failure(b"unknown subtype, must be one of LABELS|VALUES")
    if at > len(argv):
        raise arity_error(argv)
    if at < len(argv) and argv[at].upper() != b"FILTER":
        raise failure(b"unknown argument, expected FILTER")
    if at + 1 == len(argv):
        raise failure(b"FILTER given with no filter expressions")
    selected = select(session, argv, argv[at + 1 :] or None, False)
    labels = {label for each in selected.values() for label in label_pairs(each)}
    found = {name for name, _ in labels} if at == 2 else {value for name, value in labels if name == argv[2]}
    session.reply.set(len(found))
    session.reply.bulks(sorted(found))


def mget(session: Session, argv: list[bytes]) -> None:
    at = _position(argv, b"FILTER")
    if at == len(argv):
        raise arity_error(argv)
    options = argv[1:at]
    choice = LabelChoice(options)
    latest = _parse_flag(options, b"LATEST")
    if options:
        refuse_option(session, options[0])
    selected = select(session, argv, argv[at + 1 :], True)
    begin_entries(session.reply, len(selected))
    for key, labels in selected.items():
        begin_entry(session.reply, key, 2)
        choice.reply_stored(session.reply, labels)
        reply_last(session, key, _selected(session.db, key), latest)


def _reply_metadata(reply: ReplyWriter, name: bytes, values: list[bytes]) -> None:
    if reply.protocol != 2:
        reply.map(1)
        reply.bulk(name)
        reply.bulk_array(values)


def _reply_groups(
    reply: ReplyWriter,
    query: RangeQuery,
    choice: LabelChoice,
    selected: dict[bytes, bytes],
    grouping: list[bytes],
) -> None:
    label, reducer = grouping[1], grouping[3].lower()
    if reducer not in NAMES or NAMES.index(reducer) in (0, FIRST, LAST, TWA):
        raise failure(b"Invalid reducer type")
    if len(query.aggregators[0]) > 1:
        raise failure(b"GROUPBY is not allowed when multiple aggregators are specified")
    groups: dict[bytes, list[bytes]] = {}
    for key, own in selected.items():
        if (value := label_value(own, label)) is not None:
            groups.setdefault(value, []).append(key)
    begin_entries(reply, len(groups))
    for value, keys in sorted(groups.items()):
        labels = [(label, value)]
        if reply.protocol == 2 or choice.names:
            labels += [(b"__reducer__", reducer), (b"__source__", b",".join(keys))]
        begin_entry(reply, label + b"=" + value, 2 if reply.protocol == 2 else 4)
        choice.reply(reply, labels)
        _reply_metadata(reply, b"reducers", [reducer])
        _reply_metadata(reply, b"sources", keys)
        runs = [query.run(key, _selected(query.db, key))[0] for key in keys]
        reduced = reduce_runs(NAMES.index(reducer), runs)
        reply_rows(reply, [limited(reduced, query.count, query.reverse)], query.reverse)


def mrange(session: Session, argv: list[bytes], reverse: bool = False) -> None:
    words = argv[3:]
    filter_at, group_at = _position(words, b"FILTER"), _position(words, b"GROUPBY")
    options, filters, grouping = words[:filter_at], words[filter_at + 1 : group_at], words[group_at:]
    if filter_at == len(words):
        raise failure(b"missing FILTER argument")
    if group_at < filter_at:
        raise failure(b"GROUPBY should always come after filter")
    if not filters:
        raise failure(b"missing labels for filter argument")
    if grouping and (len(grouping) < 4 or grouping[2].upper() != b"REDUCE"):
        raise arity_error(argv)
    options += grouping[4:]
    exclude_empty = _parse_flag(options, b"EXCLUDEEMPTY")
    if grouping and exclude_empty:
        raise failure(b"EXCLUDEEMPTY is not allowed with GROUPBY")
    choice = LabelChoice(options)
    query = RangeQuery(session, argv[1:3] + options, reverse)
    selected = select(session, argv, filters, True)
    reply = session.reply
    if grouping:
        _reply_groups(reply, query, choice, selected, grouping)
        return
    results: dict[bytes, list[bytes]] = {}
    reply_bytes = 0
    for key in selected:
        runs = query.run(key, _selected(session.db, key))
        reply_bytes += len(runs[0]) // 2  # a sample takes 16 bytes here, and at least 12 in the reply
        if not reply.accepts(reply_bytes):
            return
        if runs[0] or not exclude_empty:
            results[key] = runs
    aggregators = [NAMES[kind] for kind in query.aggregators[0]]
    begin_entries(reply, len(results))
    for key, runs in results.items():
        begin_entry(reply, key, 2 if reply.protocol == 2 else 3)
        choice.reply_stored(reply, selected[key])
        _reply_metadata(reply, b"aggregators", aggregators)
        reply_rows(reply, runs, reverse)


def mrevrange(session: Session, argv: list[bytes]) -> None:
    mrange(session, argv, True)
