"""The definition of an index, which is the only part of it that is saved and replicated."""

from importlib import import_module
from typing import Any, Final, final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.modules.search.text.tokenizer import lower, spellings

TEXT: Final = b"TEXT"
TAG: Final = b"TAG"
NUMERIC: Final = b"NUMERIC"
GEO: Final = b"GEO"
VECTOR: Final = b"VECTOR"
GEOSHAPE: Final = b"GEOSHAPE"

MAX_FIELDS: Final = 1024
MAX_TEXT_FIELDS: Final = 128

# An index with this stop word reads documents as valkey-search does. Unlike a new option, a stop word is accepted and
# kept by every replica, shard and RDB reader, including Redis Stack and earlier releases.
VALKEY_MARK: Final = b"<valkey-search>"

_LANGUAGES: Final = (
    b"english arabic basque catalan chinese danish dutch finnish french german greek hindi hungarian italian "
    b"indonesian irish lithuanian nepali norwegian portuguese romanian russian spanish swedish tamil turkish "
    b"armenian serbian yiddish"
)
_STOPWORDS: Final = (
    b"a an and are as at be but by for if in into is it no not of on or such that the their then there "
    b"these they this to was will with"
)
LANGUAGES: Final = _LANGUAGES.split()  # in the order of their numbers in an RDB file

LANGUAGE_CHOICES: Final = b"the languages are " + b", ".join(sorted(LANGUAGES))


def load_part(name: str) -> Any:
    """A module of this package that only some indexes need, and whose libraries load slowly."""
    return import_module("gossamer.modules.search." + name)


def plugin_of(kind: bytes) -> Any:
    """The module that implements VECTOR or GEOSHAPE fields."""
    return load_part("vectors.field" if kind == VECTOR else "geoshapes")


@final
class Field:
    def __init__(self, path: bytes, name: bytes, kind: bytes) -> None:
        self.path: bytes = path  # a hash field or a JSON path
        self.name: bytes = name
        self.kind: bytes = kind
        self.number: i64 = 0  # its position in the schema
        self.text_number: i64 = 0  # its position among the TEXT fields
        self.sortable: bool = False
        self.unf: bool = False
        self.noindex: bool = False
        self.nostem: bool = False
        self.case_sensitive: bool = False
        self.suffix_trie: bool = False
        self.index_empty: bool = False
        self.index_missing: bool = False
        self.weight: float = 1.0
        self.separator: bytes = b""  # empty: a value is one tag
        self.phonetic: bytes = b""
        self.options: Any = None  # the settings of a VECTOR or GEOSHAPE field


@final
class Schema:
    def __init__(self, name: bytes) -> None:
        self.name: bytes = name
        self.on_json: bool = False
        self.prefixes: list[bytes] = [b""]
        self.filter: bytes | None = None
        self.language: bytes = b"english"
        self.language_field: bytes | None = None
        self.score: float = 1.0
        self.score_field: bytes | None = None
        self.payload_field: bytes | None = None
        self.flags: set[bytes] = set()  # options without a value, such as NOFREQS
        self.temporary_s: i64 = 0
        self.stopwords: set[bytes] = set(_STOPWORDS.split())
        self.stop_terms: set[bytes] = self.stopwords  # the stop words in every case-folded form
        self.custom_stopwords: bool = False
        self.follows_valkey: bool = False  # see VALKEY_MARK
        self.fields: list[Field] = []
        self.text_fields: list[Field] = []
        self.by_name: dict[bytes, Field] = {}
        self.synonyms: dict[bytes, list[bytes]] = {}  # word -> its groups
        self.groups_of: dict[bytes, list[bytes]] = {}  # each spelling of a word -> its groups
        self.members: dict[bytes, list[bytes]] = {}  # group -> the spellings of its words
        self.max_groups_per_word: i64 = 0  # the largest number of groups that one word is in
        self.aliases: list[bytes] = []
        self.is_converted: bool = False  # loaded from another version of the RDB encoding

    def check_fields(self, fields: list[Field]) -> None:
        """Raise CommandError unless all these fields can be added."""
        names = set(self.by_name)
        for field in fields:
            if field.name in names:
                raise CommandError(b"Duplicate field in schema - " + field.name)
            names.add(field.name)
        if len(names) > MAX_FIELDS:
            raise CommandError(b"Schema is limited to %d fields" % MAX_FIELDS)
        if len([field for field in self.fields + fields if field.kind == TEXT]) > MAX_TEXT_FIELDS:
            raise CommandError(b"Schema is limited to %d TEXT fields" % MAX_TEXT_FIELDS)

    def add_fields(self, fields: list[Field]) -> None:
        self.check_fields(fields)
        for field in fields:
            field.number = len(self.fields)
            self.fields.append(field)
            self.by_name[field.name] = field
            if field.kind == TEXT:
                field.text_number = len(self.text_fields)
                self.text_fields.append(field)
        if len(self.text_fields) > 32:
            self.flags.add(b"MAXTEXTFIELDS")  # Redis needs it to load the index

    def set_stopwords(self, words: list[bytes]) -> None:
        """Set custom stop words. `language` must be set first."""
        self.custom_stopwords = True
        self.stopwords = {lower(word, self.language) for word in words}
        self.follows_valkey = VALKEY_MARK in self.stopwords
        self.stop_terms = {term for word in self.stopwords for term in spellings(word, self.language)}

    def add_synonym(self, given: bytes, group: bytes) -> None:
        word = lower(given, self.language)
        groups = self.synonyms.setdefault(word, [])
        if group not in groups:
            groups.append(group)
        for term in spellings(word, self.language):
            groups = self.groups_of.setdefault(term, [])
            if group not in groups:
                groups.append(group)
                self.members.setdefault(group, []).append(term)
                self.max_groups_per_word = max(self.max_groups_per_word, i64(len(groups)))

    def common_bytes(self) -> i64:
        """How many leading bytes the keys of all documents share."""
        if not self.prefixes:
            return 0
        low, high = min(self.prefixes), max(self.prefixes)
        count: i64 = 0
        while count < len(low) and low[count] == high[count]:
            count += 1
        return count

    def covers(self, key: bytes) -> bool:
        return any(key.startswith(prefix) for prefix in self.prefixes)
