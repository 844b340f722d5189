"""Messages between shards with named fields.

A message is a dataclass, sent as a dictionary. The receiver ignores the fields that it does not know, so a later
release can add a field with a default. Any other change needs a new MESSAGE_VERSION (modules/shards/interfaces.py).
"""

from typing import TypeVar

from gossamer.modules.shards.interfaces import Message

T = TypeVar("T")


def packed(message: object) -> Message:
    return vars(message)


def unpacked(kind: type[T], message: Message) -> T:
    known = kind.__annotations__
    return kind(**{name: value for name, value in message.items() if name in known})
