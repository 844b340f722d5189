"""Which hello messages are believed. Applications can publish them on a Redis or Valkey server.

A message is trusted if its sender had to log in as a member: on this Sentinel, or on a primary that restricts the
channel. Any other message only leads to an introduction (hello.py), or is checked against the servers' own INFO.

Two Sentinels that require a password cannot introduce themselves until one of them sends it. So a Sentinel also
publishes its hello with a ninth field, a signature by `sentinel-pass`. Redis and Valkey ignore such messages.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Final

from gossamer.base.peers import restricts_hellos
from gossamer.sentinel.core import SentinelCore
from gossamer.sentinel.instances import ROLE_PRIMARY, ROLE_REPLICA, SUBJECTIVELY_DOWN, Instance

KEY_ROUNDS: Final = 200_000  # subscribers see signatures, so testing a guessed password must be expensive


def has_passwords(core: SentinelCore, primary: Instance) -> bool:
    """Without passwords there is nothing to protect: every client can do what this Sentinel does."""
    return bool(primary.auth_password or core.state.peer_password())


def is_trusted_channel(primary: Instance, server: Instance) -> bool:
    """Whether only members of the primary's group can publish hello messages on a server.

    Replicas and cluster nodes also deliver what was published elsewhere.
    """
    info = server.info
    if server is not primary or not server.info_refreshed_ms or server.role_reported != ROLE_PRIMARY:
        return False
    version = info.partition(b"\r\ngossamer_version:")[2].partition(b"\r\n")[0]
    return restricts_hellos(version.decode("latin-1")) and b"\r\ncluster_enabled:1" not in info


def is_lost(primary: Instance) -> bool:
    return bool(primary.flags & SUBJECTIVELY_DOWN) or primary.role_reported == ROLE_REPLICA


def is_promoted(primary: Instance, replica: Instance) -> bool:
    """Whether a replica's own INFO shows a promotion. A former primary that returns reports that role too."""
    is_serving = replica.role_reported == ROLE_PRIMARY and not replica.flags & SUBJECTIVELY_DOWN
    return is_serving and (not replica.is_deposed or is_lost(primary))


@lru_cache(maxsize=4)
def signing_key(password: bytes) -> bytes:
    import hashlib

    return hashlib.pbkdf2_hmac("sha256", password, b"gossamer sentinel hello", KEY_ROUNDS)


def signed(message: bytes, password: bytes) -> bytes:
    import hmac

    return message + b"," + hmac.digest(signing_key(password), message, "sha256").hex().encode()


def is_signed(message: bytes, password: bytes) -> bool:
    import hmac

    return bool(password) and hmac.compare_digest(message, signed(message.rpartition(b",")[0], password))
