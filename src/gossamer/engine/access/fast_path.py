"""The ACL fast path: checks, without allocating, whether a user's root selector allows a request.

The root selector holds the rules that are not in parentheses.

Invariant: whatever is allowed here, the full check in users.py allows too. That check decides every other request.
"""

from mypy_extensions import i64

from gossamer.base.peers import HELLO_CHANNEL
from gossamer.commands.key_positions import begin_of, range_of
from gossamer.commands.table import PUBSUB, Command
from gossamer.engine.access.rules import READ_WRITE, Selector


def is_plainly_allowed(selector: Selector, command: Command, argv: list[bytes]) -> bool:
    if selector.databases is not None or not (selector.all_commands or command in selector.allowed):
        return False
    if command.flags & PUBSUB and (
        not selector.all_channels or (len(argv) == 3 and argv[1] == HELLO_CHANNEL)
    ):
        return False
    if selector.all_keys:
        return True
    if 0 < command.single_key < len(argv):  # with a `key_finder`, the kind of access depends on the request
        needed = command.keys[0].permission if command.key_finder is None else i64(READ_WRITE)
        return selector.grants(argv[command.single_key], needed)
    if command.key_finder is not None:
        return False
    for spec in command.keys:
        first = begin_of(spec, argv)
        if first <= 0 or spec.unknown_begin or spec.unknown_find or not spec.is_key:
            continue
        first, last = range_of(spec, first, argv)
        while first <= last:
            if not selector.grants(argv[first], spec.permission):
                return False
            first += spec.step
    return True
