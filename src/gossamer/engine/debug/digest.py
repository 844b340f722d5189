"""DEBUG DIGEST: a checksum of a whole data set, equal on two servers exactly when the data is.

As in Redis, SHA-1 values are mixed in sequence (`Digest.mix`) where order matters and XORed (`Digest.combine`)
where it does not. Scores are hashed as text, whose format varies by release. Whether a key has a TTL is hashed, but
not the TTL itself.
"""

from gossamer.base.compat import REDIS_72, Compat
from gossamer.base.digests import Digest
from gossamer.datatypes.value import Value
from gossamer.keyspace.keyspace import Keyspace
from gossamer.rdb.registry import type_of


def add_value(digest: Digest, value: bytes | Value, expire_ms: int, compat: Compat) -> None:
    """Mix a value, and whether it has a TTL, into its key's digest."""
    if isinstance(value, bytes):
        digest.mix(bytes(4))
        digest.mix(value)
    else:
        value_type = type_of(value)
        digest.mix(value_type.digest_number.to_bytes(4, "big"))
        value_type.digest(value, digest, compat)
    if expire_ms:
        digest.combine(b"!!expire!!")


def value_digest(value: bytes | Value, expire_ms: int, compat: Compat = REDIS_72) -> bytes:
    """DEBUG DIGEST-VALUE of one value, in hexadecimal."""
    digest = Digest()
    add_value(digest, value, expire_ms, compat)
    return digest.state.hex().encode()


def keyspace_digest(keyspace: Keyspace) -> bytes:
    """DEBUG DIGEST, in hexadecimal; zeros for an empty data set."""
    final = Digest()
    compat = keyspace.state.limits.compat
    for database in keyspace.databases:
        if database.size() == 0:
            continue
        final.mix(int(database.index).to_bytes(4, "big"))
        for key in database.keys():
            if not database.locate(key):
                continue
            expire_ms = int(database.found_expire(key))
            digest = Digest()
            digest.mix(key)
            add_value(digest, database.found_value(key), expire_ms, compat)
            final.combine(digest.state)
    return final.state.hex().encode()
