"""The kinds of configuration directives: how each parses its arguments and formats its value.

Owns: parsing, ranges, error messages (Redis's), and formatting for CONFIG GET and CONFIG REWRITE. Must not know
individual directives, how their values are used, or files.

A value is an int (numbers, sizes in bytes, bit masks, the number of a choice), a bool, bytes or a tuple.
Parsing never changes anything: a directive holds no value, the Config does.
"""

from collections.abc import Callable
from typing import Final

from gossamer.base.compat import Compat
from gossamer.base.errors import ConfigError
from gossamer.base.numbers import NotAnInteger, NotANumber, is_int64, parse_double, to_int64
from gossamer.base.quoting import quote, quote_if_needed
from gossamer.keyspace.events import NOTIFY_ALL, NOTIFY_ARRAY, format_event_classes, parse_event_classes
from gossamer.rdb.format import VERSION_LAST

# Flags of a directive.
IMMUTABLE: Final = 1  # CONFIG SET cannot change it
SENSITIVE: Final = 2  # its value is not shown in logs
HIDDEN: Final = 4  # CONFIG GET shows it under its full name only
PROTECTED: Final = 8  # CONFIG SET needs enable-protected-configs
MULTIPLE: Final = 16  # takes several words
VOLATILE: Final = 32  # setting the same value counts as a change: it names a file, whose content may differ
DENY_LOADING: Final = 64  # CONFIG SET cannot change it during loading

AUTO: Final = -1  # the value of a MemoryOrAuto that the server chooses
INT_MAX: Final = 2**31 - 1
INT_MIN: Final = -(2**31)
UINT_MAX: Final = 2**32 - 1
LONG_MAX: Final = 2**63 - 1
LONG_MIN: Final = -(2**63)
ULONG_MAX: Final = 2**64 - 1

BIND_MAX: Final = 16

_UNITS: Final = {
    b"": 1,
    b"b": 1,
    b"k": 1000,
    b"kb": 1 << 10,
    b"m": 1000**2,
    b"mb": 1 << 20,
    b"g": 1000**3,
    b"gb": 1 << 30,
}
_CLIENT_CLASSES: Final = ((b"normal",), (b"replica", b"slave"), (b"pubsub",))

Check = Callable[[bytes, Compat], None]  # the word and the version; raises ConfigError


def parse_memory(text: bytes) -> int:
    """Parse `1gb`, `500k` or `12` into bytes; raises ValueError. As in Redis, no digits means 0."""
    digits = len(text) - len(text.lstrip(b"0123456789"))
    unit = _UNITS.get(text[digits:].lower())
    if unit is None or digits > 20:
        raise ValueError(text)
    size = (int(text[:digits]) if digits else 0) * unit
    if size > ULONG_MAX:
        raise ValueError(text)
    return size


def format_memory(size: int) -> bytes:
    """A size in the largest binary unit that divides it."""
    for unit, suffix in ((1 << 30, b"gb"), (1 << 20, b"mb"), (1 << 10, b"kb")):
        if size and size % unit == 0:
            return b"%d%s" % (size // unit, suffix)
    return b"%d" % size


def parse_integer(text: bytes) -> int:
    """An integer as the C library reads one; raises ValueError.

    Leading blanks, a plus sign and leading zeros are fine, and an empty word is 0.
    """
    if not text:
        return 0
    text = text.lstrip()
    digits = text[1:] if text[:1] in (b"+", b"-") else text
    if not digits.isdigit() or len(digits) > 19:
        raise ValueError(text)
    return int(text)


class Directive:
    """One directive. `only` selects the releases that know it, as a condition for Compat.has() ("": all).

    `limit` names the field of Limits that mirrors the value. `valkey_default` is set if Valkey's default differs.
    """

    def __init__(self, name: str, default: object, flags: int = 0) -> None:
        self.name: str = name
        self.alias: str = ""
        self.default: object = default
        self.valkey_default: object = default
        self.flags: int = flags
        self.only: str = ""
        self.limit: str = ""
        self.limit_key: bytes = b""  # set if that field is a dictionary

    def parse(self, words: list[bytes], current: object, compat: Compat) -> object:
        """Parse the arguments into a value, given the current one; raises ConfigError."""
        if len(words) != 1:
            raise ConfigError("wrong number of arguments")
        return self.parse_word(words[0], compat)

    def parse_word(self, word: bytes, compat: Compat) -> object:
        raise NotImplementedError

    def spell(self, value: object) -> bytes:
        """The value as CONFIG GET shows it."""
        raise NotImplementedError

    def rows(self, value: object, compat: Compat) -> list[bytes]:
        """The text after the name, for each line of a rewritten file."""
        return [self.spell(value)]

    def setting(self, value: object) -> object:
        """The value as Settings holds it."""
        return value

    def default_for(self, compat: Compat) -> object:
        return self.valkey_default if compat.valkey_config_defaults else self.default

    def is_forced(self, value: object, compat: Compat) -> bool:
        """Whether a rewritten file must contain the directive even if the old file does not."""
        return value != self.default_for(compat)


class YesNo(Directive):
    """yes or no; the value is a bool."""

    def parse_word(self, word: bytes, compat: Compat) -> object:
        lower = word.lower()
        if lower not in (b"yes", b"no"):
            raise ConfigError("argument must be 'yes' or 'no'")
        return lower == b"yes"

    def spell(self, value: object) -> bytes:
        return b"yes" if value else b"no"


class Number(Directive):
    """An integer within bounds; the value is an int."""

    def __init__(self, name: str, default: object, low: int, high: int, flags: int = 0) -> None:
        super().__init__(name, default, flags)
        self.low: int = low
        self.high: int = high
        self.clamp_low: int = low
        self.clamp_high: int = high

    def parse_word(self, word: bytes, compat: Compat) -> object:
        try:
            value = int(to_int64(word))
        except NotAnInteger:
            raise ConfigError("argument couldn't be parsed into an integer") from None
        return self.bounded(value)

    def bounded(self, value: int) -> int:
        if not self.low <= value <= self.high:
            raise ConfigError(f"argument must be between {self.low} and {self.high} inclusive")
        return min(max(value, self.clamp_low), self.clamp_high)

    def spell(self, value: object) -> bytes:
        assert isinstance(value, int)
        return b"%d" % value


class PowerOfTwo(Number):
    """An integer within bounds that is a power of two."""

    def bounded(self, value: int) -> int:
        if super().bounded(value) & (value - 1):
            raise ConfigError(f"{self.name} must be a power of two")
        return value


class MultipleOfEight(Number):
    """An integer within bounds that is a multiple of 8."""

    def bounded(self, value: int) -> int:
        if super().bounded(value) % 8:
            raise ConfigError(f"{self.name} must be a multiple of 8")
        return value


class RdbVersion(Number):
    """An RDB version that Gossamer can write."""

    def bounded(self, value: int) -> int:
        if value != self.high and not self.low <= value <= VERSION_LAST:
            raise ConfigError(
                f"argument must be between {self.low} and {VERSION_LAST} inclusive, or {self.high}"
            )
        return value


class Memory(Number):
    """A size in bytes, with units."""

    def parse_word(self, word: bytes, compat: Compat) -> object:
        try:
            value = parse_memory(word)
        except ValueError:
            raise ConfigError("argument must be a memory value") from None
        return self.bounded(value)

    def rows(self, value: object, compat: Compat) -> list[bytes]:
        assert isinstance(value, int)
        return [format_memory(value)]


class SignedMemory(Memory):
    """A size in bytes, or a negative integer with a special meaning."""

    def parse_word(self, word: bytes, compat: Compat) -> object:
        return self.bounded(int(word)) if is_int64(word) else super().parse_word(word, compat)


class MemoryOrAuto(Memory):
    """A size in bytes, or `auto`."""

    def parse_word(self, word: bytes, compat: Compat) -> object:
        if word.lower() == b"auto":
            return AUTO
        if not word[:1].isdigit():  # Redis's syntax takes a missing number for 0
            raise ConfigError("argument must be a memory value or 'auto'")
        return super().parse_word(word, compat)

    def spell(self, value: object) -> bytes:
        return b"auto" if value == AUTO else super().spell(value)

    def rows(self, value: object, compat: Compat) -> list[bytes]:
        return [b"auto"] if value == AUTO else super().rows(value, compat)


class MemoryOrPercent(Number):
    """A size in bytes, or a share of maxmemory as a negative number: -5 is 5%."""

    def parse_word(self, word: bytes, compat: Compat) -> object:
        refused = ConfigError("argument must be a memory or percent value")
        if word.endswith(b"%"):
            try:
                percent = int(to_int64(word[:-1]))
            except NotAnInteger:
                raise refused from None
            if percent < 0:
                raise refused
            if percent > 100:
                raise ConfigError("percentage argument must be less or equal to 100")
            return -percent
        try:
            value = parse_memory(word)
        except ValueError:
            raise refused from None
        if value > self.high:
            raise refused
        return value

    def spell(self, value: object) -> bytes:
        assert isinstance(value, int)
        return b"%d%%" % -value if value < 0 else b"%d" % value

    def rows(self, value: object, compat: Compat) -> list[bytes]:
        assert isinstance(value, int)
        return [self.spell(value) if value < 0 else format_memory(value)]


class Octal(Number):
    """File permissions."""

    def parse_word(self, word: bytes, compat: Compat) -> object:
        word = word.lstrip() if word else b"0"
        digits = word[1:] if word[:1] in (b"+", b"-") else word
        if not digits or digits.strip(b"01234567"):
            raise ConfigError("argument couldn't be parsed as an octal number")
        value = int(word, 8)
        if not self.low <= value <= self.high:
            raise ConfigError(f"argument must be between {self.low:o} and {self.high:o} inclusive")
        return value

    def spell(self, value: object) -> bytes:
        assert isinstance(value, int)
        return f"{value:o}".encode()


class Real(Directive):
    """A number from `low` to `high`, both excluded unless `takes_low` is set; the value is a float."""

    def __init__(self, name: str, default: float, low: float, high: float, takes_low: bool) -> None:
        super().__init__(name, default)
        self.low: float = low
        self.high: float = high
        self.takes_low: bool = takes_low

    def parse_word(self, word: bytes, compat: Compat) -> object:
        try:
            value = parse_double(word)
        except NotANumber:
            raise ConfigError("argument couldn't be parsed into a number") from None
        if not (self.low < value < self.high or (self.takes_low and value == self.low)):
            relation = "at least" if self.takes_low else "greater than"
            raise ConfigError(f"argument must be {relation} {self.low:g} and less than {self.high:g}")
        return value

    def spell(self, value: object) -> bytes:
        return repr(value).removesuffix(".0").encode()


class Choice(Directive):
    """One of several words, or with MULTIPLE a set of them; the value is the word's number, or their bits."""

    def __init__(
        self, name: str, default: int, choices: tuple[tuple[bytes, int], ...], flags: int = 0
    ) -> None:
        super().__init__(name, default, flags)
        self.choices: tuple[tuple[bytes, int], ...] = choices
        self.only_in: dict[bytes, str] = {}  # word -> the releases that know it, like `only`
        self.own_bits: int = (
            0  # mark the words that only Gossamer has, which Redis's error message does not list
        )

    def parse(self, words: list[bytes], current: object, compat: Compat) -> object:
        if len(words) != 1 and not self.flags & MULTIPLE:
            raise ConfigError("wrong number of arguments")
        choices = [each for each in self.choices if compat.has(self.only_in.get(each[0], ""))]
        known = {word.lower(): number for word, number in choices}
        value = 0
        for word in words:
            if word.lower() not in known:
                break
            value |= known[word.lower()]
        else:
            if words:
                self.check(value)
                return value
        names = ", ".join(word.decode() for word, number in choices if not number & self.own_bits)
        raise ConfigError(f"argument(s) must be one of the following: {names}")

    def check(self, value: int) -> None:
        """Refuse a set of words that contradict each other."""

    def spell(self, value: object) -> bytes:
        assert isinstance(value, int)
        for word, number in self.choices:
            if number == value:
                return word
        return b" ".join([word for word, number in self.choices if number and value & number == number])

    def setting(self, value: object) -> object:
        return self.spell(value)


class Switches(Choice):
    """A feature whose parts can be enabled separately; its attribute in Settings is true if any part is enabled."""

    def setting(self, value: object) -> object:
        return bool(value)


class ShutdownOptions(Choice):
    """shutdown-on-sigint and shutdown-on-sigterm."""

    def check(self, value: int) -> None:
        if value & 3 == 3:
            raise ConfigError("shutdown options SAVE and NOSAVE can't be used simultaneously")


class Text(Directive):
    """Any string. If both the value and the default are empty, a rewritten file gets no line for it."""

    def __init__(self, name: str, default: bytes, flags: int = 0, check: Check | None = None) -> None:
        super().__init__(name, default, flags)
        self.check: Check | None = check

    def parse_word(self, word: bytes, compat: Compat) -> object:
        if self.check is not None:
            self.check(word, compat)
        return word

    def spell(self, value: object) -> bytes:
        assert isinstance(value, bytes)
        return value

    def rows(self, value: object, compat: Compat) -> list[bytes]:
        assert isinstance(value, bytes)
        if not value and not self.default_for(compat):
            return []
        return [quote(value)]


class Fixed(Text):
    """A directive of which only the default is implemented, and whose other values would be harmful to ignore."""

    def parse_word(self, word: bytes, compat: Compat) -> object:
        default = self.spell(self.default)
        if word.lower() != default:
            raise ConfigError(f"Gossamer supports only the value {quote(default).decode()}")
        return default


class Directory(Text):
    """The working directory: always written to a rewritten file, since the next start may be elsewhere."""

    def is_forced(self, value: object, compat: Compat) -> bool:
        return True


class SavePoints(Directive):
    """save: the value is a tuple of (seconds, changes) pairs."""

    def parse(self, words: list[bytes], current: object, compat: Compat) -> object:
        if not words or words == [b""]:
            return ()
        if len(words) % 2:
            raise ConfigError("Invalid save parameters")
        points: list[tuple[int, int]] = []
        for index in range(0, len(words), 2):
            try:
                seconds = parse_integer(words[index])
                changes = parse_integer(words[index + 1])
            except ValueError:
                raise ConfigError("Invalid save parameters") from None
            if not 1 <= seconds <= LONG_MAX or not 0 <= changes <= INT_MAX:
                raise ConfigError("Invalid save parameters")
            points.append((seconds, changes))
        return tuple(points)

    def spell(self, value: object) -> bytes:
        assert isinstance(value, tuple)
        return b" ".join([b"%d %d" % (point[0], point[1]) for point in value])

    def rows(self, value: object, compat: Compat) -> list[bytes]:
        assert isinstance(value, tuple)
        if not value:
            return [b'""']
        if compat.rewrites_save_on_one_line:
            return [self.spell(value)]
        return [b"%d %d" % (point[0], point[1]) for point in value]

    def is_forced(self, value: object, compat: Compat) -> bool:
        return True


class BufferLimits(Directive):
    """client-output-buffer-limit: hard bytes, soft bytes and soft seconds of three classes, nine ints."""

    def parse(self, words: list[bytes], current: object, compat: Compat) -> object:
        assert isinstance(current, tuple)
        if len(words) % 4:
            raise ConfigError("Wrong number of arguments in buffer limit configuration.")
        limits: list[int] = list(current)
        for at in range(0, len(words), 4):
            client_class = self.client_class(words[at])
            try:
                hard = parse_memory(words[at + 1])
                soft = parse_memory(words[at + 2])
                seconds = parse_integer(words[at + 3])
            except ValueError:
                seconds = -1
            if not 0 <= seconds <= INT_MAX:
                raise ConfigError(
                    "Error in hard, soft or soft_seconds setting in buffer limit configuration."
                )
            limits[client_class * 3 : client_class * 3 + 3] = [hard, soft, seconds]
        return tuple(limits)

    def client_class(self, word: bytes) -> int:
        for number, names in enumerate(_CLIENT_CLASSES):
            if word.lower() in names:
                return number
        raise ConfigError("Invalid client class specified in buffer limit configuration.")

    def spell(self, value: object) -> bytes:
        assert isinstance(value, tuple)
        return b" ".join(
            [
                b"%s %d %d %d" % (names[-1], value[number * 3], value[number * 3 + 1], value[number * 3 + 2])
                for number, names in enumerate(_CLIENT_CLASSES)
            ]
        )

    def rows(self, value: object, compat: Compat) -> list[bytes]:
        assert isinstance(value, tuple)
        return [
            b"%s %s %s %d"
            % (
                names[0],
                format_memory(value[number * 3]),
                format_memory(value[number * 3 + 1]),
                value[number * 3 + 2],
            )
            for number, names in enumerate(_CLIENT_CLASSES)
        ]


class Words(Directive):
    """Any number of words; the value is a tuple of bytes."""

    def parse(self, words: list[bytes], current: object, compat: Compat) -> object:
        return () if words == [b""] else tuple(words)

    def spell(self, value: object) -> bytes:
        assert isinstance(value, tuple)
        return b" ".join(value)

    def rows(self, value: object, compat: Compat) -> list[bytes]:
        assert isinstance(value, tuple)
        return [b" ".join([quote_if_needed(word) for word in value]) or b'""']


class Addresses(Words):
    """bind: up to sixteen addresses, or none to listen nowhere."""

    def parse(self, words: list[bytes], current: object, compat: Compat) -> object:
        if len(words) > BIND_MAX:
            raise ConfigError("Too many bind addresses specified.")
        if any([word.startswith(b"#") for word in words]):
            raise ConfigError("An address can't start with '#'")
        return super().parse(words, current, compat)


class OomScoreValues(Directive):
    """oom-score-adj-values: three scores, for a primary, a replica and a background child."""

    def parse(self, words: list[bytes], current: object, compat: Compat) -> object:
        if len(words) != 3:
            raise ConfigError("wrong number of arguments")
        values: list[int] = []
        for word in words:
            try:
                value = parse_integer(word)
            except ValueError:
                value = LONG_MAX
            if not -2000 <= value <= 2000:
                raise ConfigError("Invalid oom-score-adj-values, elements must be between -2000 and 2000.")
            values.append(value)
        return tuple(values)

    def spell(self, value: object) -> bytes:
        assert isinstance(value, tuple)
        return b" ".join([b"%d" % number for number in value])


class EventClasses(Directive):
    """notify-keyspace-events: the value is the mask of keyspace/events.py."""

    def parse_word(self, word: bytes, compat: Compat) -> object:
        mask = parse_event_classes(word)
        newer = "ocaSTIV" if compat.overwrite_and_field_events else ""
        if mask is None:
            raise ConfigError(f"Invalid event class character. Use 'Ag$lshzxeKEtmdn{newer}'.")
        if not compat.lists_arrays and mask | NOTIFY_ARRAY == mask | NOTIFY_ALL:
            return mask | NOTIFY_ARRAY  # this release has no class for arrays, but its "A" must cover them
        return mask

    def spell(self, value: object) -> bytes:
        assert isinstance(value, int)
        return format_event_classes(value)

    def rows(self, value: object, compat: Compat) -> list[bytes]:
        return [quote(self.spell(value))]


class Percentiles(Directive):
    """latency-tracking-info-percentiles: the value is a tuple of floats."""

    def parse(self, words: list[bytes], current: object, compat: Compat) -> object:
        if words == [b""]:
            return ()
        values: list[float] = []
        for word in words:
            try:
                value = parse_double(word)
            except NotANumber:
                raise ConfigError(f"Invalid {self.name} parameters") from None
            if not 0.0 <= value <= 100.0:
                raise ConfigError(f"{self.name} parameters should sit between [0.0,100.0]")
            values.append(value)
        return tuple(values)

    def spell(self, value: object) -> bytes:
        assert isinstance(value, tuple)
        return b" ".join([format_percentile(number) for number in value])

    def rows(self, value: object, compat: Compat) -> list[bytes]:
        return [self.spell(value) or b'""']


def format_percentile(value: float) -> bytes:
    """At most six decimals, trailing zeros dropped."""
    text = b"%.6f" % value
    return text.rstrip(b"0").rstrip(b".")


class PrimaryAddress(Directive):
    """replicaof: host and port; the value is a tuple of bytes and int, empty for none."""

    def parse(self, words: list[bytes], current: object, compat: Compat) -> object:
        if len(words) != 2:
            raise ConfigError("wrong number of arguments")
        if words[0].lower() == b"no" and words[1].lower() == b"one":
            return ()
        try:
            port = parse_integer(words[1])
        except ValueError:
            port = -1
        if not 0 <= port <= 65535:
            raise ConfigError("Invalid primary port" if compat.valkey_wording else "Invalid master port")
        return (words[0], port)

    def spell(self, value: object) -> bytes:
        assert isinstance(value, tuple)
        return b"%s %d" % (value[0], value[1]) if value else b""

    def rows(self, value: object, compat: Compat) -> list[bytes]:
        assert isinstance(value, tuple)
        return [b"%s %d" % (quote_if_needed(value[0]), value[1])] if value else []
