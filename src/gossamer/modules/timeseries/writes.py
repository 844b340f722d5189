"""The commands that add samples."""

import math
import re
from typing import Final

from gossamer.base.errors import CommandError
from gossamer.base.numbers import format_int, is_int64
from gossamer.modules.api import Session, lookup, save, slot_is_split
from gossamer.modules.arguments import arity_error, at_least, finite_number, word_at
from gossamer.modules.timeseries.compaction import (
    after_append,
    after_change,
    expire_partners,
    feeding_rule,
    require_partners,
)
from gossamer.modules.timeseries.declarations import SERIES
from gossamer.modules.timeseries.keys import OTHER_TYPE, failure, peek
from gossamer.modules.timeseries.series import KEEP_LAST, Series
from gossamer.modules.timeseries.settings import find_options, new_series, parse_policy, with_defaults

_NO_SERIES: Final = b"ERR TSDB: the key is not a TSDB key"
_BAD_VALUE: Final = b"ERR TSDB: invalid value"
_NOTATION: Final = re.compile(rb"-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][-+]?\d+)?")
_BAD_TIME: Final = b"ERR TSDB: invalid timestamp"
_NEGATIVE_TIME: Final = _BAD_TIME + b", must be a nonnegative integer"


def _time(session: Session, word: bytes) -> int:
    return session.state.now_ms if word == b"*" else at_least(word, 0, _BAD_TIME, _NEGATIVE_TIME)


def _reading(session: Session, word: bytes) -> float:
    """Parse a sample's value. It must be in JSON's notation: a Redis replica would drop a value such as `.5`."""
    if not is_int64(word) and _NOTATION.fullmatch(word) is None:
        if word.lower() not in (b"nan", b"-nan"):
            raise CommandError(_BAD_VALUE)
        session.check_newer_data(b"TSDB: invalid value: NaN")
        return math.nan
    return finite_number(word, _BAD_VALUE)


def _insert(session: Session, key: bytes, series: Series, time: int, value: float, policy: int) -> int:
    """Add a sample and update the compaction rules. Returns the timestamp for the reply.

    A `policy` of 0 means the series' own DUPLICATE_POLICY.
    """
    if time < series.horizon():
        raise failure(b"Timestamp is older than retention")
    require_partners(session, key, series)
    last_time = series.last_time()
    policy = policy or series.policy
    if policy == KEEP_LAST and series.ignores(time, value):
        expire_partners(session.db, series)
        if feeding_rule(session.db, key, series) is None:
            return last_time
    previous = series.last_sample() if series.rules else b""
    series.put(time, value, policy)
    if time > last_time:
        after_append(session, key, series, previous, time, value)
    else:
        after_change(session, key, series, time, time, last_time)
    return time


def add(session: Session, argv: list[bytes]) -> None:
    key = argv[1]
    reading = _reading(session, argv[3])
    time = _time(session, argv[2])
    value = lookup(session, key, SERIES, True, _NO_SERIES)
    policy = 0
    explicit = argv
    if value is None or len(argv) > 4:
        options = find_options(session, argv, 4, b"ON_DUPLICATE")
        if value is None:
            explicit = with_defaults(session, argv, 4, options)
            value = new_series(explicit, find_options(session, explicit, 4, b"ON_DUPLICATE"))
        elif b"ON_DUPLICATE" in options:
            policy = parse_policy(argv, options[b"ON_DUPLICATE"])
    answer = _insert(session, key, value.content, time, reading, policy)
    save(session, key, value, b"ts.add")
    if argv[2] == b"*" or explicit is not argv:
        session.propagate([argv[0], key, format_int(time), *explicit[3:]])
    session.reply.integer(answer)


def _add_to_existing(session: Session, argv: list[bytes], at: int, accepted: list[bytes]) -> int:
    key = argv[at]
    reading = _reading(session, argv[at + 2])
    time = _time(session, argv[at + 1])
    value = lookup(session, key, SERIES, True, _NO_SERIES)
    if value is None:
        raise CommandError(_NO_SERIES)
    answer = _insert(session, key, value.content, time, reading, 0)
    save(session, key, value, b"ts.add")
    accepted.extend([key, format_int(time), argv[at + 2]])
    return answer


def madd(session: Session, argv: list[bytes]) -> None:
    if len(argv) % 3 != 1:
        raise arity_error(argv)
    if slot_is_split(session, argv[1]):  # clients retry only a command that fails as a whole
        for key in argv[1::3]:
            series = peek(session.db, key)
            if series is not None:
                require_partners(session, key, series)
    accepted = [argv[0]]
    session.reply.array(len(argv) // 3)
    for at in range(1, len(argv), 3):
        try:
            session.reply.integer(_add_to_existing(session, argv, at, accepted))
        except CommandError as error:
            session.reply.error(error.message)
    if len(accepted) > 1:
        session.propagate(accepted)


def _increase(session: Session, argv: list[bytes], sign: float, event: bytes) -> None:
    options = find_options(session, argv, 3, b"TIMESTAMP")
    value = lookup(session, argv[1], SERIES, True, OTHER_TYPE)
    explicit = argv
    if value is None:
        explicit = with_defaults(session, argv, 3, options)
        value = new_series(explicit, find_options(session, explicit, 3, b"TIMESTAMP"))
    series: Series = value.content
    amount = finite_number(argv[2], b"ERR TSDB: invalid increase/decrease value")
    word = word_at(argv, options[b"TIMESTAMP"]) if b"TIMESTAMP" in options else b"*"
    time = _time(session, word)
    if word == b"*" and session.state.is_replaying():  # Redis propagates no time, and our clock may be behind
        time = max(time, series.last_time())
    if time < series.last_time():
        raise CommandError(b"TSDB: timestamp must be equal to or higher than the maximum existing timestamp")
    if math.isnan(series.last_value()):
        raise failure(b"cannot increment or decrement NaN")
    answer = _insert(session, argv[1], series, time, series.last_value() + sign * amount, KEEP_LAST)
    save(session, argv[1], value, event)
    if word == b"*":  # of two TIMESTAMP options the first counts
        session.propagate([*argv[:3], b"TIMESTAMP", format_int(time), *explicit[3:]])
    elif explicit is not argv:
        session.propagate(explicit)
    session.reply.integer(answer)


def incrby(session: Session, argv: list[bytes]) -> None:
    _increase(session, argv, 1.0, b"ts.incrby")


def decrby(session: Session, argv: list[bytes]) -> None:
    _increase(session, argv, -1.0, b"ts.decrby")
