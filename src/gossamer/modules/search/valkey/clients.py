"""Which connections get valkey-search's replies, and its errors about an index's name."""

import re
from typing import Final

from gossamer.engine.engine import Caller
from gossamer.modules.api import Session

# These libraries parse only Redis's search replies. The name is what CLIENT SETINFO LIB-NAME gave, up to a suffix.
_REDIS_LIBRARY: Final = re.compile(rb"[^(]*(redis|jedis|lettuce)", re.IGNORECASE)


def expects_valkey(session: Session) -> bool:
    if not session.limits.compat.search_of_valkey:
        return False
    return not (isinstance(session, Caller) and _REDIS_LIBRARY.match(session.library_name))


def is_glide(session: Caller) -> bool:
    """GLIDE's name is `Glide` followed by its language."""
    return expects_valkey(session) and session.library_name.lower().startswith(b"glide")


def not_found(session: Session, name: bytes, message: bytes) -> bytes:
    """The error for an unknown index. It always contains Redis's `message`, which programs also look for."""
    if not expects_valkey(session):
        return message
    return b"Index with name '%b' not found in database %d (%b)" % (name, session.db.index, message)


def already_exists(session: Session, name: bytes) -> bytes:
    if not expects_valkey(session):
        return b"Index already exists"
    return b"Index %b in database 0 already exists. (Index already exists)" % name
