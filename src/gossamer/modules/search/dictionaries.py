"""FT.DICTADD, DICTDEL and DICTDUMP: named lists of words for FT.SPELLCHECK. They are not keys.

In an RDB file they follow the keys: the number of dictionaries, then for each one its name, its number of words, and
each word with the weight 1.0. Strings end in NUL.
"""

from collections.abc import Iterator
from typing import Final

from gossamer.modules.api import (
    AuxCodec,
    CommandError,
    FieldReader,
    FieldWriter,
    Keyspace,
    ModuleState,
    Session,
    module_state,
)

AFTER_KEYS: Final = 2
DICTIONARY_BYTES: Final = 320
WORD_BYTES: Final = 90
WORDS_PER_COMMAND: Final = 512

WordLists = dict[bytes, set[bytes]]


def _size(words: set[bytes]) -> int:
    return len(words) * WORD_BYTES + sum(map(len, words))


class Dictionaries(ModuleState):
    def __init__(self, keyspace: Keyspace) -> None:
        super().__init__(keyspace)
        self.by_name: WordLists = {}  # no dictionary is empty
        self.size = 0

    def flushed(self, db_index: int) -> None:
        if db_index == 0:
            self.load_aux(b"", None)

    def memory_bytes(self) -> int:
        return self.size + len(self.by_name) * DICTIONARY_BYTES

    def aux(self, name: bytes) -> WordLists | None:
        return self.by_name or None

    def load_aux(self, name: bytes, content: WordLists | None) -> None:
        self.by_name = content or {}
        self.size = sum(len(each) + _size(words) for each, words in self.by_name.items())


class DictionariesCodec(AuxCodec):
    def read(self, reader: FieldReader, version: int, when: int) -> WordLists | None:
        content: WordLists = {}
        for _ in range(reader.count() if when == AFTER_KEYS else 0):
            name = reader.string()[:-1]
            for _ in range(reader.count()):
                content.setdefault(name, set()).add(reader.string()[:-1])
                reader.double()
        return content or None

    def write(self, writer: FieldWriter, content: WordLists, when: int) -> None:
        if when != AFTER_KEYS:
            return
        writer.unsigned(len(content))
        for name, words in content.items():
            writer.string(name + b"\0")
            writer.unsigned(len(words))
            for word in sorted(words):
                writer.string(word + b"\0")
                writer.double(1.0)

    def commands(self, content: WordLists) -> Iterator[list[bytes]]:
        for name in sorted(content):
            words = sorted(content[name])
            for at in range(0, len(words), WORDS_PER_COMMAND):
                yield [b"FT.DICTADD", name, *words[at : at + WORDS_PER_COMMAND]]


def dictadd(session: Session, argv: list[bytes]) -> None:
    state, name = module_state(session, Dictionaries), argv[1]
    added = set(argv[2:]) - state.by_name.get(name, set()) - {b""}
    if added:
        state.size += _size(added) + (0 if name in state.by_name else len(name))
        state.by_name.setdefault(name, set()).update(added)
        session.count_unwatched_changes()
        session.propagate(argv)
    session.reply.integer(len(added))


def dictdel(session: Session, argv: list[bytes]) -> None:
    state, name = module_state(session, Dictionaries), argv[1]
    words = state.by_name.get(name, set())
    removed = words.intersection(argv[2:])
    if removed:
        words -= removed
        state.size -= _size(removed) + (0 if words else len(name))
        if not words:
            del state.by_name[name]
        session.count_unwatched_changes()
        session.propagate(argv)
    session.reply.integer(len(removed))


def dictdump(session: Session, argv: list[bytes]) -> None:
    words = module_state(session, Dictionaries).by_name.get(argv[1])
    if words is None:
        raise CommandError(b"could not open dict key")
    session.reply.set(len(words))
    session.reply.bulks(sorted(words))
