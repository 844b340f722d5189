"""Compaction rules (TS.CREATERULE), which aggregate a source series into a destination series.

A rule is in force while its source and its destination name each other. Deleting, expiring or moving one of them
therefore needs no clean-up, and restoring both, in either order, brings the rule back.
"""

from gossamer.base.errors import CommandError
from gossamer.modules.api import Database, ModuleValue, Session, save, slot_is_split, store_again, stored
from gossamer.modules.timeseries.aggregation import NO_TIME, TWA, Accumulator
from gossamer.modules.timeseries.keys import as_series, peek, stored_series
from gossamer.modules.timeseries.samples import count_before, one_sample, time_at
from gossamer.modules.timeseries.series import KEEP_LAST, Rule, Series


def active_rules(db: Database, key: bytes, series: Series) -> list[Rule]:
    rules = []
    for rule in series.rules:
        destination = peek(db, rule.destination)
        if destination is not None and rule.destination != key and destination.source == key:
            rules.append(rule)
    return rules


def feeding_rule(db: Database, key: bytes, series: Series) -> Rule | None:
    source = None if series.source is None or series.source == key else peek(db, series.source)
    return None if source is None else source.rule_for(key)


def expire_partners(db: Database, series: Series) -> None:
    """Delete a series' source and destination keys if expired, so that replicas get the DEL before the next write."""
    if series.source is not None:
        db.find_write(series.source)
    for rule in series.rules:
        db.find_write(rule.destination)


def require_partners(session: Session, key: bytes, series: Series) -> None:
    """Refuse a command while slot migration may have put the other key of a rule on another node."""
    if (series.rules or series.source is not None) and slot_is_split(session, key):
        for partner in [series.source, *[rule.destination for rule in series.rules]]:
            if partner is not None and stored(session.db, partner) is None:
                raise CommandError(
                    b"TRYAGAIN TSDB: slot migration has separated the keys of a compaction rule"
                )


def open_bucket(session: Session, key: bytes, series: Series) -> bytes:
    """The sample that a destination would get if its source's current bucket closed now (LATEST).

    As in Redis, there is such a sample only in database 0.
    """
    db = session.db
    if series.source is not None:
        require_partners(session, key, series)
    rule = feeding_rule(db, key, series) if db.index == 0 else None
    if rule is None or rule.start == NO_TIME or rule.start < series.last_time():
        return b""
    return one_sample(rule.start, rule.accumulator.result())


def _rename_source(db: Database, key: bytes, old: bytes, new: bytes) -> None:
    value = stored_series(db, key)
    if value is not None and value.content.source == old:
        value.content.source = new
        store_again(db, key, value)
        db.state.record_unnamed_write(db.index, key)


def _rename_destination(db: Database, key: bytes, old: bytes, new: bytes) -> None:
    value = stored_series(db, key)
    if value is None:
        return
    source: Series = value.content
    feeding = source.rule_for(old)
    if feeding is not None:
        source.rules = [rule for rule in source.rules if rule.destination != new]
        feeding.destination = new
        store_again(db, key, value)
        db.state.record_unnamed_write(db.index, key)


def follow_rename(db: Database, old: bytes, new: bytes, series: Series) -> None:
    source = series.source
    for rule in series.rules:
        _rename_source(db, rule.destination, old, new)
    if source is not None:
        _rename_destination(db, source, old, new)


def _destination(session: Session, key: bytes, rule: Rule) -> ModuleValue | None:
    value = session.db.lookup_write(rule.destination)
    series = as_series(value)
    if series is None or series.source != key or rule.destination == key:
        return None
    assert isinstance(value, ModuleValue)
    session.state.record_unnamed_write(session.db.index, rule.destination)
    return value


def _recomputed(series: Series, rule: Rule, start: int) -> Accumulator:
    end = start + rule.buckets.duration
    samples = series.read(start, end - 1)
    accumulator = Accumulator(rule.kind)
    if samples:
        if rule.kind == TWA:
            samples = series.sample_before(start) + samples + series.sample_after(end - 1)
        accumulator.add_bucket(samples, count_before(samples, start), count_before(samples, end), start, end)
    return accumulator


def _reopen(series: Series, rule: Rule, start: int) -> None:
    rule.accumulator = _recomputed(series, rule, start)
    rule.start = max(start, 0) if rule.accumulator.count else NO_TIME


def resume_rule(series: Series, rule: Rule) -> bool:
    """Add a rule, and recompute its unfinished bucket. False if retention may have removed samples of that bucket."""
    series.rules.append(rule)
    if not series.count:
        return True
    start = rule.buckets.start_of(series.last_time())
    _reopen(series, rule, start)
    return max(start, 0) >= series.horizon()


def after_append(
    session: Session, key: bytes, series: Series, previous: bytes, time: int, value: float
) -> None:
    """Update the rules for an appended sample. `previous` is the sample before it."""
    for rule in series.rules:
        start = rule.buckets.start_of(time)
        if max(start, 0) > rule.start:
            target = _destination(session, key, rule)
            line = previous + one_sample(time, value)
            if target is not None:
                destination: Series = target.content
                if rule.start != NO_TIME:
                    rule.accumulator.add_edge(
                        rule.buckets.start_of(rule.start) + rule.buckets.duration, line, 1
                    )
                    destination.put(rule.start, rule.accumulator.result(), KEEP_LAST)
                    save(session, rule.destination, target, b"ts.add:dest")
                elif previous and destination.last_time() == max(
                    rule.buckets.start_of(time_at(previous, 0)), 0
                ):
                    _refresh(
                        session, key, series, rule, time, time, time
                    )  # TS.DEL had emptied the open bucket
                    continue
            rule.accumulator = Accumulator(rule.kind)
            if rule.start != NO_TIME:
                rule.accumulator.add_edge(start, line, 1)
            rule.start = max(start, 0) if rule.accumulator.takes(value) else NO_TIME
        rule.accumulator.add(time, value)


def after_change(
    session: Session, key: bytes, series: Series, since: int, until: int, last_time: int
) -> None:
    """Update the buckets of an inserted sample or a deleted span. `last_time`: the last timestamp beforehand."""
    for rule in series.rules:
        _refresh(session, key, series, rule, since, until, last_time)


def _refresh(
    session: Session, key: bytes, series: Series, rule: Rule, since: int, until: int, last_time: int
) -> None:
    buckets = rule.buckets
    current = buckets.start_of(last_time)
    first = buckets.start_of(since)
    last = buckets.start_of(until)
    starts = {first, last}
    if rule.kind == TWA:
        neighbours = series.sample_before(since) + series.sample_after(until)
        starts.update(buckets.occupied(neighbours))
    if current in starts:
        _reopen(series, rule, current)
    target = _destination(session, key, rule)
    if target is None:
        return
    destination: Series = target.content
    if min(starts) == current and destination.last_time() < max(current, 0):
        return
    destination.delete(max(first, 0), max(last, 0))
    for start in sorted(starts):
        # A neighbouring bucket that has lost samples to retention keeps its value.
        if start < current and (start >= first or max(start, 0) >= series.horizon()):
            accumulator = _recomputed(series, rule, start)
            if accumulator.count:
                destination.put(max(start, 0), accumulator.result(), KEEP_LAST)
    session.db.store(rule.destination, target)
    session.changed(rule.destination, 0, b"")
