"""TS.CREATE and TS.ALTER, and their options, which the commands that add samples also take.

As in Redis, LABELS takes all remaining arguments, and options among them also apply: clients rely on that.
"""

from typing import Final

from gossamer.commands.arguments import integer_argument_or
from gossamer.modules.api import ModuleValue, Session, creation_settings, save
from gossamer.modules.arguments import arity_error, at_least, number, refuse_option, word_at
from gossamer.modules.timeseries.chunks import MAX_CHUNK_BYTES, MIN_CHUNK_BYTES
from gossamer.modules.timeseries.declarations import SERIES
from gossamer.modules.timeseries.keys import failure, required
from gossamer.modules.timeseries.labels import pack_labels
from gossamer.modules.timeseries.series import DEFAULT_CHUNK_BYTES, POLICIES, Series

_ARGUMENTS: Final = {
    b"RETENTION": 1,
    b"CHUNK_SIZE": 1,
    b"ENCODING": 1,
    b"DUPLICATE_POLICY": 1,
    b"ON_DUPLICATE": 1,
    b"TIMESTAMP": 1,
    b"IGNORE": 2,
    b"UNCOMPRESSED": 0,
    b"COMPRESSED": 0,
    b"LABELS": 0,
}


def find_options(session: Session, argv: list[bytes], at: int, own: bytes = b"") -> dict[bytes, int]:
    """Where the arguments of each option begin. `own` is the option that only this command has."""
    found: dict[bytes, int] = {}
    while at < len(argv):
        word = argv[at].upper()
        at += 1
        if word in _ARGUMENTS and (word == own or word not in (b"ON_DUPLICATE", b"TIMESTAMP")):
            found.setdefault(word, at)
            at += _ARGUMENTS[word]
        elif b"LABELS" not in found:
            refuse_option(session, argv[at - 1])
    return found


def parse_policy(argv: list[bytes], at: int) -> int:
    if at == len(argv):
        raise failure(b"Couldn't parse DUPLICATE_POLICY")
    if argv[at].lower() not in POLICIES[1:]:
        raise failure(b"Unknown DUPLICATE_POLICY")
    return POLICIES.index(argv[at].lower())


def _parse_labels(words: list[bytes]) -> list[tuple[bytes, bytes]]:
    labels = list(zip(words[::2], words[1::2], strict=False))
    if not all(name and value and value.translate(None, b"(),") == value for name, value in labels):
        raise failure(b"Couldn't parse LABELS")
    return labels


def _parse_chunk_size(word: bytes) -> int:
    size = integer_argument_or(word, b"ERR TSDB: Couldn't parse CHUNK_SIZE")
    if size % 8 or not MIN_CHUNK_BYTES <= size <= MAX_CHUNK_BYTES:
        raise failure(b"CHUNK_SIZE value must be a multiple of 8 in the range [48 .. 1048576]")
    return size


def _is_compressed(argv: list[bytes], options: dict[bytes, int], default: bool) -> bool:
    at = options.get(b"ENCODING")
    if at is None:
        return b"COMPRESSED" in options or (default and b"UNCOMPRESSED" not in options)
    if at == len(argv):
        raise arity_error(argv)
    if argv[at].upper() not in (b"COMPRESSED", b"UNCOMPRESSED"):
        raise failure(b"unknown ENCODING parameter")
    return argv[at].upper() == b"COMPRESSED"


def _configure(series: Series, argv: list[bytes], options: dict[bytes, int]) -> None:
    if at := options.get(b"LABELS"):
        series.labels = pack_labels(_parse_labels(argv[at:]))
    if at := options.get(b"RETENTION"):
        invalid = b"TSDB: Couldn't parse RETENTION"
        series.retention = at_least(word_at(argv, at), 0, b"ERR " + invalid, invalid)
    if at := options.get(b"CHUNK_SIZE"):
        series.chunk_size = _parse_chunk_size(word_at(argv, at))
    if at := options.get(b"DUPLICATE_POLICY"):
        series.policy = parse_policy(argv, at)
    if at := options.get(b"IGNORE"):
        invalid = b"ERR TSDB: Couldn't parse IGNORE"
        series.ignore_time = integer_argument_or(word_at(argv, at), invalid)
        series.ignore_value = number(word_at(argv, at + 1), invalid)
        if series.ignore_time < 0 or series.ignore_value < 0:
            raise failure(b"IGNORE arguments cannot be negative")


def with_defaults(session: Session, argv: list[bytes], at: int, options: dict[bytes, int]) -> list[bytes]:
    """A command that creates a series, with the options that `ts-*` directives imply inserted at `at`.

    Returns `argv` itself if there are none. Otherwise the result must be propagated.
    """
    settings = creation_settings(session)
    if settings is None:
        return argv
    words: list[bytes] = []
    if settings.ts_retention_policy and b"RETENTION" not in options:
        words += [b"RETENTION", b"%d" % settings.ts_retention_policy]
    if settings.ts_chunk_size_bytes != DEFAULT_CHUNK_BYTES and b"CHUNK_SIZE" not in options:
        words += [b"CHUNK_SIZE", b"%d" % settings.ts_chunk_size_bytes]
    if settings.ts_duplicate_policy != b"block" and b"DUPLICATE_POLICY" not in options:
        words += [b"DUPLICATE_POLICY", settings.ts_duplicate_policy]
    if settings.ts_encoding != b"compressed" and b"ENCODING" not in options and b"COMPRESSED" not in options:
        words += [b"ENCODING", b"UNCOMPRESSED"]
    if (settings.ts_ignore_max_time_diff or settings.ts_ignore_max_val_diff) and b"IGNORE" not in options:
        words += [
            b"IGNORE",
            b"%d" % settings.ts_ignore_max_time_diff,
            b"%r" % settings.ts_ignore_max_val_diff,
        ]
    return argv[:at] + words + argv[at:] if words else argv


def new_series(argv: list[bytes], options: dict[bytes, int]) -> ModuleValue:
    series = Series(argv[1])
    _configure(series, argv, options)
    series.compressed = _is_compressed(argv, options, True)
    return ModuleValue(SERIES, series)


def create(session: Session, argv: list[bytes]) -> None:
    explicit = with_defaults(session, argv, 2, find_options(session, argv, 2))
    value = new_series(explicit, find_options(session, explicit, 2))
    if session.db.find_write(argv[1]):
        raise failure(b"key already exists")
    save(session, argv[1], value, b"ts.create")
    if explicit is not argv:
        session.propagate(explicit)
    session.reply.ok()


def alter(session: Session, argv: list[bytes]) -> None:
    options = find_options(session, argv, 2)
    new_series(argv, options)  # raises before anything has changed
    value = required(session, argv[1], True)
    series: Series = value.content
    if (
        _is_compressed(argv, options, series.compressed) != series.compressed
        and not session.state.is_replaying()
    ):
        raise failure(b"the ENCODING of a series cannot be changed")
    _configure(series, argv, options)
    save(session, argv[1], value, b"ts.alter")
    session.reply.ok()
