"""Compare-and-set on strings: the comparisons of SET, and DELEX, DELIFEQ and DIGEST.

AOF and replicas get the outcome (SET or DEL), never the comparison.
"""

from typing import Final

from gossamer.base.errors import CommandError
from gossamer.commands.session import Session
from gossamer.commands.table import Command, KeySpec
from gossamer.keyspace.events import NOTIFY_GENERIC
from gossamer.resp.errors import wrong_arity

COMPARISONS: Final = frozenset((b"IFEQ", b"IFNE", b"IFDEQ", b"IFDNE"))
DIGEST_LENGTH: Final = 16


def digest_of(value: bytes) -> bytes:
    """The 64-bit XXH3 hash in hexadecimal."""
    import xxhash

    return xxhash.xxh3_64_hexdigest(value).encode()


def holds(comparison: bytes, operand: bytes, value: bytes | None) -> bool:
    """Whether one of COMPARISONS holds for a value. A missing key equals nothing."""
    if value is not None and comparison.startswith(b"IFD"):
        if len(operand) != DIGEST_LENGTH:
            raise CommandError(b"ERR must be exactly 16 hexadecimal characters")
        equal = digest_of(value) == operand.lower()
    else:
        equal = value == operand
    return equal == comparison.endswith(b"EQ")


def delete_if(session: Session, key: bytes, condition: bool) -> None:
    if condition:
        session.db.delete(key)
        session.changed(key, NOTIFY_GENERIC, b"del")
        session.propagate([b"DEL", key])
    session.reply.integer(1 if condition else 0)


def delifeq(session: Session, argv: list[bytes]) -> None:
    """DELIFEQ key value"""
    delete_if(session, argv[1], session.db.get_string_write(argv[1]) == argv[2])


def delex(session: Session, argv: list[bytes]) -> None:
    """DELEX key [IFEQ value | IFNE value | IFDEQ digest | IFDNE digest]"""
    if len(argv) != 2 and len(argv) != 4:
        raise CommandError(wrong_arity(b"delex"))
    key = argv[1]
    matches = session.db.find_write(key)
    if matches and len(argv) == 4:
        if session.db.found_type_name() != b"string":
            raise CommandError(b"ERR Key should be of string type if conditions are specified")
        comparison = argv[2].upper()
        if comparison not in COMPARISONS:
            raise CommandError(b"ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE")
        matches = holds(comparison, argv[3], session.db.get_string_write(key))
    delete_if(session, key, matches)


def delex_keys(argv: list[bytes]) -> list[tuple[int, tuple[str, ...]]]:
    compares = len(argv) > 2 and argv[2].upper() in COMPARISONS
    flags: tuple[str, ...] = ("RW" if compares else "RM", "delete")
    return [(1, flags)]


def digest(session: Session, argv: list[bytes]) -> None:
    """DIGEST key"""
    value = session.db.get_string(argv[1])
    session.reply.bulk_or_null(None if value is None else digest_of(value))


_DELEX_KEYS: Final = (KeySpec("RW delete variable_flags", index=1),)

COMMANDS: Final = (
    Command(
        b"delifeq", delifeq, 3, "write fast", "string", (KeySpec("RW access delete", index=1),), newer=True
    ),
    Command(b"delex", delex, -2, "write fast", "string", _DELEX_KEYS, key_finder=delex_keys, newer=True),
    Command(b"digest", digest, 2, "readonly fast", "string", (KeySpec("RO access", index=1),), newer=True),
)
