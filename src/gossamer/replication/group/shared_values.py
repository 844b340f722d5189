"""Translates between a server's users, settings and scripts and the entries of the shared state.

    user:NAME       a generation, a space and the rules. A user that is deleted and created again gets a new generation.
    setting:NAME    `=` and the value, as CONFIG GET shows it
    script:SHA      `L` (SCRIPT LOAD) or `E` (EVAL), and the script
    script-flush    changes with each SCRIPT FLUSH

The value UNDECIDED means that the members differed when they began to share, and that each keeps its own.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from gossamer.base.digests import sha256
from gossamer.base.errors import CommandError, ConfigError
from gossamer.config.directives import DIRECTIVES
from gossamer.config.shared import ADDED_LATER, is_shared
from gossamer.engine.access.managing import change_user, remove_user
from gossamer.engine.access.users import DEFAULT_USER, OpenParenthesis, RuleRefused, User
from gossamer.engine.dispatch.shared_changes import SCRIPT, SCRIPT_FLUSH, SETTING, USER
from gossamer.engine.engine import Engine
from gossamer.replication.group.shared_state import Entries, with_prefix
from gossamer.replication.group.user_rights import user_meaning
from gossamer.replication.quorum.messages import as_word

UNDECIDED: Final = b"?"
REQUIREPASS: Final = SETTING + b"requirepass"
DEFAULT_KEY: Final = USER + DEFAULT_USER
LOADED: Final = b"L"
EVALUATED: Final = b"E"
MEANINGS_MAX: Final = 256
# FT.CONFIG has these settings also in the releases that lack their directives.
SEARCH_SETTINGS: Final = {each.name.encode(): each.limit_key for each in DIRECTIVES if each.limit_key}

LATER_DEFAULTS: Final = {
    SETTING + name.encode(): b"=" + value.encode() for name, value in ADDED_LATER.items()
}


def is_credential(key: bytes) -> bool:
    return key.startswith(USER) or key == REQUIREPASS


def without_generation(key: bytes, value: bytes) -> bytes:
    return value[value.find(b" ") :] if key.startswith(USER) else value


def generation_of(value: bytes) -> bytes:
    return b"" if value == UNDECIDED else value.partition(b" ")[0]


def digest_of(key: bytes, value: bytes) -> bytes:
    """Equal for entries with the same text. Redis 7.0 shows `sanitize-payload` only for some of the users with it."""
    text = without_generation(key, value)
    if key.startswith(USER):
        text = text.replace(b" sanitize-payload ", b" ")
    return sha256(key + b"\0" + text)[:16]


def describe(keys: Iterable[bytes]) -> str:
    """Keys for the log and INFO, such as `user:app maxmemory`."""
    return " ".join([as_word(key.removeprefix(SETTING)).decode() for key in sorted(keys)])


class SharedValues:
    def __init__(self, engine: Engine) -> None:
        self.engine = engine
        self.meanings: Entries = {}  # of recent rules
        self.refused: set[bytes] = set()  # the settings whose last value this server could not use

    def meaning_of_rules(self, rules: bytes) -> bytes:
        """A digest that is equal for all spellings of the rules. Those that this server refuses mean their text."""
        if rules not in self.meanings:
            acl = self.engine.acl
            try:
                meaning = user_meaning(acl.with_rules(acl.new_user(b""), rules.split(b" ")))
            except OpenParenthesis, RuleRefused:
                meaning = rules
            if len(self.meanings) >= MEANINGS_MAX:
                self.meanings.clear()
            self.meanings[rules] = sha256(meaning)[:16].hex().encode()
        return self.meanings[rules]

    def meaning(self, key: bytes, value: bytes) -> bytes:
        if not key.startswith(USER) or value in (b"", UNDECIDED):
            return value
        return self.meaning_of_rules(without_generation(key, value))

    def differing(self, one: Mapping[bytes, bytes], other: Mapping[bytes, bytes]) -> list[bytes]:
        """The keys whose meanings differ. A setting that only one side has came or went with a release."""
        pairs = {key: (one.get(key, b""), other.get(key, b"")) for key in [*one, *other]}
        return [
            key
            for key, (first, second) in pairs.items()
            if first != second
            and (key.startswith(USER) or (first and second))
            and self.meaning(key, first) != self.meaning(key, second)
        ]

    def configured_keys(self) -> list[bytes]:
        """The keys of this server's users and shared settings."""
        names = [each.name.encode() for each in self.engine.config.directives if is_shared(each.name)]
        settings = [SETTING + name for name in dict.fromkeys([*names, *SEARCH_SETTINGS])]
        return settings + [USER + name for name in self.engine.acl.users]

    def script_keys(self, from_eval: bool) -> list[bytes]:
        return [
            SCRIPT + sha for sha, each in self.engine.scripts.known.items() if each.from_eval == from_eval
        ]

    def digests(self, keys: Iterable[bytes]) -> Entries:
        return {key: digest_of(key, self.read(key)) for key in keys}

    def user_meanings(self) -> Entries:
        keys = [USER + name for name in self.engine.acl.users]
        return {key: self.meaning(key, self.read(key)) for key in keys}

    def read_all(self, keys: Iterable[bytes]) -> Entries:
        return {key: self.read(key) for key in keys}

    def read(self, key: bytes) -> bytes:
        """This server's value, without a generation; empty if it has none."""
        engine = self.engine
        name = key.partition(b":")[2]
        if key.startswith(USER):
            user = engine.acl.users.get(name)
            return b"" if user is None else b" " + user.text()
        if key.startswith(SCRIPT):
            script = engine.scripts.known.get(name)
            return b"" if script is None else (EVALUATED if script.from_eval else LOADED) + script.body
        if name in SEARCH_SETTINGS:
            return b"=%d" % engine.limits.search_settings[SEARCH_SETTINGS[name]]
        directive = engine.config.find(name)
        return b"" if directive is None else b"=" + directive.spell(engine.config.values[directive.name])

    def write(self, keys: list[bytes], entries: Mapping[bytes, bytes]) -> None:
        """Give this server the values of these keys. The settings come first, because `requirepass` changes a user."""
        if SCRIPT_FLUSH in keys:
            self.engine.scripts.flush()
        if REQUIREPASS in keys:
            keys = [*keys, DEFAULT_KEY]
        own_default = self.read(DEFAULT_KEY) if entries.get(DEFAULT_KEY) == UNDECIDED else b""
        self.write_settings(
            {key.removeprefix(SETTING): entries.get(key, b"") for key in with_prefix(keys, SETTING)}
        )
        if own_default:
            self.write_user(DEFAULT_USER, own_default)
        for key in with_prefix(keys, USER):
            self.write_user(key.removeprefix(USER), entries.get(key, b""))
        for key in with_prefix(keys, SCRIPT):
            self.write_script(key.removeprefix(SCRIPT), entries.get(key, b""))

    def write_settings(self, values: Entries) -> None:
        config = self.engine.config
        pairs = []
        for name, value in values.items():
            if not value.startswith(b"="):
                continue
            directive = config.find(name)
            if directive is not None and is_shared(directive.name):
                pairs.append((name, value[1:]))
                self.refused.discard(SETTING + name)
            elif name in SEARCH_SETTINGS:
                self.engine.limits.search_settings[SEARCH_SETTINGS[name]] = int(value[1:])
        try:
            config.set(pairs)  # together, because some are valid only beside each other
        except ConfigError:
            for pair in pairs:
                try:
                    config.set([pair])
                except ConfigError as error:
                    self.refused.add(SETTING + pair[0])
                    self.warn(SETTING + pair[0], str(error))

    def write_user(self, name: bytes, value: bytes) -> None:
        if value == UNDECIDED:
            return
        users = self.engine.acl.users
        generation = generation_of(value)
        known = users.get(name)
        if known is not None and name != DEFAULT_USER:
            if not value or (generation and known.generation not in (b"", generation)):
                remove_user(self.engine, name)
        if value:
            rules = value.partition(b" ")[2]
            if name not in users or users[name].text() != rules:
                change_user(self.engine, self.parse_user(name, rules))
            users[name].generation = generation

    def parse_user(self, name: bytes, rules: bytes) -> User:
        """A user without rights if this server's `compat` lacks a command that the rules name."""
        acl = self.engine.acl
        try:
            return acl.with_rules(acl.new_user(name), rules.split(b" "))
        except (OpenParenthesis, RuleRefused) as error:
            self.warn(USER + name, f"{error}. The user is disabled here; give every member the same compat")
            return acl.new_user(name)

    def write_script(self, sha: bytes, value: bytes) -> None:
        if not value:
            self.engine.scripts.forget(sha)
            return
        try:
            self.engine.scripts.load(value[1:], value.startswith(EVALUATED))
        except CommandError as error:
            self.warn(SCRIPT + sha, error.message.decode(errors="replace"))

    def warn(self, key: bytes, reason: str) -> None:
        self.engine.backends.log.warning(f"This member cannot use the group's {describe([key])}: {reason}")
