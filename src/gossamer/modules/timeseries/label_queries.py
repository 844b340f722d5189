"""The commands that select series by their labels."""

from collections.abc import Callable, Sequence
from typing import Final

from gossamer.engine.engine import Caller
from gossamer.modules.api import Database, Session, require_all_slots
from gossamer.modules.arguments import arity_error, refuse_option
from gossamer.modules.timeseries.aggregation import FIRST, LAST, NAMES, TWA, reduce_runs
from gossamer.modules.timeseries.index import readable, select
from gossamer.modules.timeseries.keys import failure, peek
from gossamer.modules.timeseries.labels import label_pairs, label_value
from gossamer.modules.timeseries.ranges import KEYWORDS, RangeQuery
from gossamer.modules.timeseries.reads import last_sample, reply_last
from gossamer.modules.timeseries.samples import limited, reply_rows
from gossamer.modules.timeseries.series import Series
from gossamer.resp.writer import ReplyWriter

_ENDS_OF_NAMES: Final = frozenset((*KEYWORDS, b"WITHLABELS", b"EXCLUDEEMPTY", b"GROUPBY"))

SamplesOf = Callable[[bytes], list[bytes]]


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


class LabelQuery:
    """A parsed command. Reading samples and replying are separate, because in a cluster different nodes do them."""

    filters: list[bytes] | None
    is_strict = True  # a matching series that the user may not read is an error

    def needs_samples(self, labels: bytes) -> bool:
        return True

    def samples(self, key: bytes) -> list[bytes]:
        return []

    def reply(self, reply: ReplyWriter, selected: dict[bytes, bytes], samples_of: SamplesOf) -> None:
        """`selected` has the labels by key."""
        raise NotImplementedError


class KeysQuery(LabelQuery):
    is_strict = False

    def __init__(self, session: Session, argv: list[bytes]) -> None:
        self.filters = argv[1:]

    def reply(self, reply: ReplyWriter, selected: dict[bytes, bytes], samples_of: SamplesOf) -> None:
        reply.set(len(selected))
        reply.bulks(list(selected))


class LabelsQuery(LabelQuery):
    is_strict = False

    def __init__(self, session: Session, argv: list[bytes]) -> None:
        at = {b"LABELS": 2, b"VALUES": 3}.get(argv[1].upper())
        if at is None:
            raise failure(b"unknown subtype, must be one of LABELS|VALUES")
        if at > len(argv):
            raise arity_error(argv)
        if at < len(argv) and argv[at].upper() != b"FILTER":
            raise failure(b"unknown argument, expected FILTER")
        if at + 1 == len(argv):
            raise failure(b"FILTER given with no filter expressions")
        self.filters = argv[at + 1 :] or None
        self.name = argv[2] if at == 3 else None

    def reply(self, reply: ReplyWriter, selected: dict[bytes, bytes], samples_of: SamplesOf) -> None:
        labels = {label for each in selected.values() for label in label_pairs(each)}
        if self.name is None:
            found = {name for name, _ in labels}
        else:
            found = {value for name, value in labels if name == self.name}
        reply.set(len(found))
        reply.bulks(sorted(found))


class LastSamplesQuery(LabelQuery):
    def __init__(self, session: Session, argv: list[bytes]) -> None:
        at = _position(argv, b"FILTER")
        if at == len(argv):
            raise arity_error(argv)
        options = argv[1:at]
        self.session = session
        self.choice = LabelChoice(options)
        self.latest = _parse_flag(options, b"LATEST")
        if options:
            refuse_option(session, options[0])
        self.filters = argv[at + 1 :]

    def samples(self, key: bytes) -> list[bytes]:
        return [last_sample(self.session, key, _selected(self.session.db, key), self.latest)]

    def reply(self, reply: ReplyWriter, selected: dict[bytes, bytes], samples_of: SamplesOf) -> None:
        begin_entries(reply, len(selected))
        for key, labels in selected.items():
            begin_entry(reply, key, 2)
            self.choice.reply_stored(reply, labels)
            reply_last(reply, samples_of(key)[0])


def _reply_metadata(reply: ReplyWriter, name: bytes, values: list[bytes]) -> None:
    if reply.protocol != 2:
        reply.map(1)
        reply.bulk(name)
        reply.bulk_array(values)


class RangesQuery(LabelQuery):
    def __init__(self, session: Session, argv: list[bytes]) -> None:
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
        self.excludes_empty = _parse_flag(options, b"EXCLUDEEMPTY")
        if grouping and self.excludes_empty:
            raise failure(b"EXCLUDEEMPTY is not allowed with GROUPBY")
        self.choice = LabelChoice(options)
        self.query = RangeQuery(session, argv[1:3] + options, argv[0] == b"TS.MREVRANGE")
        self.filters = filters
        self.grouping = grouping

    def needs_samples(self, labels: bytes) -> bool:
        return not self.grouping or label_value(labels, self.grouping[1]) is not None

    def samples(self, key: bytes) -> list[bytes]:
        return self.query.run(key, _selected(self.query.session.db, key))

    def reply(self, reply: ReplyWriter, selected: dict[bytes, bytes], samples_of: SamplesOf) -> None:
        if self.grouping:
            self.reply_groups(reply, selected, samples_of)
            return
        results: dict[bytes, list[bytes]] = {}
        reply_bytes = 0
        for key in selected:
            runs = samples_of(key)
            reply_bytes += len(runs[0]) // 2  # a sample takes 16 bytes here, and at least 12 in the reply
            if not reply.accepts(reply_bytes):
                return
            if runs[0] or not self.excludes_empty:
                results[key] = runs
        aggregators = [NAMES[kind] for kind in self.query.aggregators[0]]
        begin_entries(reply, len(results))
        for key, runs in results.items():
            begin_entry(reply, key, 2 if reply.protocol == 2 else 3)
            self.choice.reply_stored(reply, selected[key])
            _reply_metadata(reply, b"aggregators", aggregators)
            reply_rows(reply, runs, self.query.reverse)

    def reply_groups(self, reply: ReplyWriter, selected: dict[bytes, bytes], samples_of: SamplesOf) -> None:
        query = self.query
        label, reducer = self.grouping[1], self.grouping[3].lower()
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
            if reply.protocol == 2 or self.choice.names:
                labels += [(b"__reducer__", reducer), (b"__source__", b",".join(keys))]
            begin_entry(reply, label + b"=" + value, 2 if reply.protocol == 2 else 4)
            self.choice.reply(reply, labels)
            _reply_metadata(reply, b"reducers", [reducer])
            _reply_metadata(reply, b"sources", keys)
            reduced = reduce_runs(NAMES.index(reducer), [samples_of(key)[0] for key in keys])
            reply_rows(reply, [limited(reduced, query.count, query.reverse)], query.reverse)


_QUERIES: Final[dict[bytes, Callable[[Session, list[bytes]], LabelQuery]]] = {
    b"TS.QUERYINDEX": KeysQuery,
    b"TS.QUERYLABELS": LabelsQuery,
    b"TS.MGET": LastSamplesQuery,
    b"TS.MRANGE": RangesQuery,
    b"TS.MREVRANGE": RangesQuery,
}


def by_own_name(client: Caller, argv: list[bytes]) -> list[bytes]:
    """The request with the command's name in upper case, even after `rename-command`."""
    assert client.last_command is not None
    return [client.last_command.name.upper(), *argv[1:]]


def parse(session: Session, argv: list[bytes]) -> LabelQuery:
    return _QUERIES[argv[0]](session, argv)


def query_labels(client: Caller, argv: list[bytes]) -> None:
    request = parse(client, by_own_name(client, argv))
    require_all_slots(client, argv[0].upper())
    selected = readable(client, argv, select(client, request.filters), request.is_strict)
    request.reply(client.reply, selected, request.samples)
