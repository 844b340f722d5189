"""Whom the server answers as (the directive `compat`): what clients are told, and which behaviours follow.

Redis and Valkey parted after Redis 7.2. Both went on from there, so versions have no order that a number could hold.
Code therefore never compares versions; it asks for what a version has:

    compat.since_72     Redis 7.2 and everything after it, Valkey too
    compat.since_74     what both lines took on after they parted: Redis 7.4 and later, Valkey 8.0 and later
    compat.is_valkey    what only Valkey does; `not compat.is_valkey` is what every Redis does

What only the newer versions of one line have is named after what it does (`expires_fields`, `tells_io_thread`).

Tables (commands, directives, fields of INFO) name the same in a word: "since_72", "before_72", "since_74", "valkey",
"redis"; several words must all hold, none means every version. A new version is a new line in COMPATS.
"""

from typing import Final, final


@final
class Compat:
    """One of the servers that Gossamer can pass for.

    Valkey can pose as Redis in turn (extended-redis-compatibility): HELLO, INFO's redis_mode and the name in error
    texts are those of Redis then, and everything else stays.
    """

    def __init__(self, name: str, server: bytes, version: bytes, poses_as_redis: bool = False) -> None:
        self.name: str = name  # the value of the directive `compat`
        self.server: bytes = server  # HELLO's `server`
        self.version: bytes = version
        major, minor, _ = (int(part) for part in version.split(b"."))
        self.major: int = major
        self.minor: int = minor
        self.is_valkey: bool = server == b"valkey"
        self.says_valkey: bool = self.is_valkey and not poses_as_redis
        self.since_72: bool = self.is_valkey or (major, minor) >= (7, 2)
        self.since_74: bool = self.is_valkey or (major, minor) >= (7, 4)
        # Hash fields can have a time to live there, so INFO tells of such fields even while there are none.
        self.expires_fields: bool = (major, minor) >= ((9, 0) if self.is_valkey else (7, 4))
        self.tells_io_thread: bool = not self.is_valkey and major >= 8  # in CLIENT LIST
        self.dump_version: int = 10  # the RDB version behind a payload of DUMP
        if self.since_72:
            self.dump_version = 12 if self.since_74 and not self.is_valkey else 11
        self.words: dict[str, bool] = {
            "redis": not self.is_valkey,
            "valkey": self.is_valkey,
            "before_72": not self.since_72,
            "since_72": self.since_72,
            "since_74": self.since_74,
        }

    def __repr__(self) -> str:
        return self.name

    def has(self, marks: str) -> bool:
        """Whether a line of a table that is marked with these words belongs to this version."""
        for word in marks.split():
            if not self.words[word]:
                return False
        return True

    def posing(self, as_redis: bool) -> "Compat":
        """The same version, which says that it is Redis or who it is."""
        return Compat(self.name, self.server, self.version, as_redis)

    def signed(self, text: bytes) -> bytes:
        """A text for clients, which is written with the name Redis, with the name that this server says."""
        return text.replace(b"Redis", b"Valkey") if self.says_valkey else text

    def redis_version(self) -> bytes:
        """The version of Redis that it says it is equal to."""
        return b"7.2.4" if self.is_valkey else self.version


REDIS_70: Final = Compat("redis:7.0", b"redis", b"7.0.15")
REDIS_72: Final = Compat("redis:7.2", b"redis", b"7.2.4")
REDIS_74: Final = Compat("redis:7.4", b"redis", b"7.4.0")
REDIS_80: Final = Compat("redis:8.0", b"redis", b"8.0.0")
VALKEY_80: Final = Compat("valkey:8.0", b"valkey", b"8.0.1")
REDIS_88: Final = Compat("redis:8.8", b"redis", b"8.8.0")
VALKEY_91: Final = Compat("valkey:9.1", b"valkey", b"9.1.0")
COMPATS: Final = (REDIS_70, REDIS_72, REDIS_74, REDIS_80, VALKEY_80, REDIS_88, VALKEY_91)
