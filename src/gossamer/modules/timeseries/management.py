"""TS.DEL, TS.INFO and the commands for compaction rules."""

from gossamer.modules.api import ModuleValue, Session, save
from gossamer.modules.arguments import arity_error, at_least, refuse_option
from gossamer.modules.timeseries.aggregation import NAMES, NO_TIME, TWA, Buckets
from gossamer.modules.timeseries.chunks import Chunk
from gossamer.modules.timeseries.compaction import (
    active_rules,
    after_change,
    expire_partners,
    feeding_rule,
    require_partners,
)
from gossamer.modules.timeseries.keys import failure, required
from gossamer.modules.timeseries.label_queries import begin_entries, begin_entry, reply_labels
from gossamer.modules.timeseries.labels import label_pairs
from gossamer.modules.timeseries.ranges import parse_aggregator, parse_duration, parse_span
from gossamer.modules.timeseries.samples import time_at
from gossamer.modules.timeseries.series import POLICIES, Rule, Series
from gossamer.resp.writer import ReplyWriter


def delete(session: Session, argv: list[bytes]) -> None:
    key = argv[1]
    start, end = parse_span(argv, 2)
    value, series = _with_partners(session, key)
    for rule in active_rules(session.db, key, series):
        if max(rule.buckets.start_of(start), 0) < series.horizon():
            raise failure(
                b"When a series has compactions, deleting samples or compaction buckets beyond the series "
                b"retention period is not possible"
            )
    last_time = series.last_time()
    deleted = series.delete(start, end)
    if start <= min(end, last_time):
        after_change(session, key, series, start, min(end, last_time), last_time)
    save(session, key, value, b"ts.del")
    session.reply.integer(deleted)


def _with_partners(session: Session, key: bytes) -> tuple[ModuleValue, Series]:
    value = required(session, key, True)
    require_partners(session, key, value.content)
    expire_partners(session.db, value.content)
    return value, value.content


def createrule(session: Session, argv: list[bytes]) -> None:
    if len(argv) > 7 or argv[3].upper() != b"AGGREGATION":
        raise arity_error(argv)
    kind, duration = parse_aggregator(argv[4]), parse_duration(argv[5])
    alignment = at_least(argv[6], 0, b"ERR TSDB: Couldn't parse alignTimestamp") if len(argv) == 7 else 0
    if kind > TWA:
        session.check_newer_data(b"TSDB: a compaction rule with " + NAMES[kind])
    if argv[1] == argv[2]:
        raise failure(b"the source key and destination key should be different")
    source_value, source = _with_partners(session, argv[1])
    if feeding_rule(session.db, argv[1], source):
        raise failure(b"the source key already has a source rule")
    destination_value, destination = _with_partners(session, argv[2])
    if active_rules(session.db, argv[2], destination):
        raise failure(b"the destination key already has a dst rule")
    if feeding_rule(session.db, argv[2], destination):
        raise failure(b"the destination key already has a src rule")
    source.rules = [
        *active_rules(session.db, argv[1], source),
        Rule(argv[2], kind, Buckets(duration, alignment)),
    ]
    source.source = None
    destination.rules = []
    destination.source = argv[1]
    save(session, argv[1], source_value, b"ts.createrule:src")
    save(session, argv[2], destination_value, b"ts.createrule:dest")
    session.reply.ok()


def deleterule(session: Session, argv: list[bytes]) -> None:
    source_value, source = _with_partners(session, argv[1])
    rule = source.rule_for(argv[2])
    if rule is None or rule not in active_rules(session.db, argv[1], source):
        raise failure(b"compaction rule does not exist")
    destination_value = required(session, argv[2], True)
    source.rules.remove(rule)
    destination_value.content.source = None
    save(session, argv[1], source_value, b"ts.deleterule:src")
    save(session, argv[2], destination_value, b"ts.deleterule:dest")
    session.reply.ok()


def _field(reply: ReplyWriter, name: bytes) -> ReplyWriter:
    reply.simple(name)
    return reply


def _reply_rules(reply: ReplyWriter, rules: list[Rule]) -> None:
    begin_entries(reply, len(rules))
    for rule in rules:
        begin_entry(reply, rule.destination, 3)
        reply.integer(rule.buckets.duration)
        reply.simple(NAMES[rule.kind].upper())
        reply.integer(rule.buckets.alignment)


def _reply_chunks(reply: ReplyWriter, chunks: list[Chunk]) -> None:
    reply.array(len(chunks))
    for chunk in chunks:
        reply.map(5)
        _field(reply, b"startTimestamp").integer(chunk.first_time if chunk.count else -1)
        _field(reply, b"endTimestamp").integer(chunk.last_time if chunk.count else -1)
        _field(reply, b"samples").integer(chunk.count)
        _field(reply, b"size").integer(chunk.capacity)
        _field(reply, b"bytesPerSample").double(
            int(chunk.capacity) / int(chunk.count) if chunk.count else 0.0
        )


def info(session: Session, argv: list[bytes]) -> None:
    if len(argv) > 3:
        raise arity_error(argv)
    key, debug, reply = argv[1], len(argv) == 3, session.reply
    if debug and argv[2].upper() != b"DEBUG":
        refuse_option(session, argv[2])
    series: Series = required(session, key, False).content
    reply.map(16 if debug else 14)
    _field(reply, b"totalSamples").integer(series.retained())
    _field(reply, b"memoryUsage").integer(series.memory_bytes())
    _field(reply, b"firstTimestamp").integer(time_at(series.sample_after(NO_TIME), 0) if series.count else 0)
    _field(reply, b"lastTimestamp").integer(max(series.last_time(), 0))
    _field(reply, b"retentionTime").integer(series.retention)
    _field(reply, b"chunkCount").integer(len(series.reported_chunks()))
    _field(reply, b"chunkSize").integer(series.chunk_size)
    _field(reply, b"chunkType").simple(b"compressed" if series.compressed else b"uncompressed")
    if series.policy or session.limits.compat.names_default_ts_policy:
        _field(reply, b"duplicatePolicy").simple(POLICIES[series.policy] or b"block")
    else:
        _field(reply, b"duplicatePolicy").null()
    reply_labels(_field(reply, b"labels"), label_pairs(series.labels))
    _field(reply, b"sourceKey").bulk_or_null(series.source if feeding_rule(session.db, key, series) else None)
    _reply_rules(_field(reply, b"rules"), active_rules(session.db, key, series))
    _field(reply, b"ignoreMaxTimeDiff").integer(series.ignore_time)
    _field(reply, b"ignoreMaxValDiff").double(series.ignore_value)
    if debug:
        _field(reply, b"keySelfName").bulk(key)
        _reply_chunks(_field(reply, b"Chunks"), series.reported_chunks())
