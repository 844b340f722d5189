"""Merges an edit to a user in a member's file with the group's version of that user.

What an edit takes away, the user loses. But a file may be older than the group's users, so it brings back nothing that
a command has taken away. For that, the shared state has an entry for each part of a user that was removed.
"""

from collections.abc import Mapping
from itertools import takewhile
from typing import Final, NamedTuple

from gossamer.engine.dispatch.shared_changes import USER
from gossamer.replication.group.shared_values import UNDECIDED, SharedValues, digest_of
from gossamer.replication.group.user_rights import limiting_rules

REVOKED: Final = b"revoked:"  # and a digest of the user's key and the part: the number of the version
ANY_PASSWORD: Final = b"passwords"  # as a part: a command has removed one of them
BY_FILE: Final = b"file "  # and a password, as a part: an edited file has removed it
NO_PASSWORD: Final = b"nopass"
FLAGS: Final = (b"on", b"off", NO_PASSWORD, b"sanitize-payload", b"skip-sanitize-payload")


class UserParts(NamedTuple):
    state: bytes  # `on` or `off`
    passwords: list[bytes]  # hashes, or NO_PASSWORD
    rights: bytes


def split_user(value: bytes) -> UserParts | None:
    """The parts of a user's entry; None if the user is absent or undecided."""
    if value in (b"", UNDECIDED):
        return None
    words = value.split(b" ")[1:]
    head = list(takewhile(lambda word: word in FLAGS or word.startswith(b"#"), words))
    passwords = [word for word in head if word == NO_PASSWORD or word.startswith(b"#")]
    rights = [word for word in head if word == b"skip-sanitize-payload"] + words[len(head) :]
    return UserParts(head[0], passwords, b" ".join(rights))


def join_user(user: UserParts) -> bytes:
    return b" ".join([b"", user.state, *user.passwords, user.rights])


def parts_of(value: bytes) -> set[bytes]:
    user = split_user(value)
    return set() if user is None else {user.state, *user.passwords, user.rights}


def revoked_key(key: bytes, part: bytes) -> bytes:
    return REVOKED + digest_of(key, b" " + part)


def revoked_parts(before: bytes, after: bytes, is_by_command: bool) -> list[bytes]:
    """The parts to record when a user changes."""
    removed = sorted(parts_of(before) - parts_of(after) - {b"off"})
    passwords = [part for part in removed if part == NO_PASSWORD or part.startswith(b"#")]
    if not is_by_command:
        return [BY_FILE + each for each in passwords]
    return [*removed, ANY_PASSWORD] if passwords else removed


def is_revoked(entries: Mapping[bytes, bytes], key: bytes, part: bytes) -> bool:
    """A file may be rolled back to its earlier password, until a command removes any password of that user."""
    by_command, by_file, any_password = (
        int(entries.get(revoked_key(key, each)) or 0) for each in (part, BY_FILE + part, ANY_PASSWORD)
    )
    return by_command > 0 or 0 < by_file <= any_password


def merge_user(
    values: SharedValues, entries: Mapping[bytes, bytes], key: bytes, before: bytes, edited: bytes
) -> bytes:
    """The user after its line has changed from `before` to `edited`."""
    shared = entries.get(key, b"")
    old, new, current = split_user(before), split_user(edited), split_user(shared)
    if new is None or shared == UNDECIDED:
        return edited
    revoked = {part for part in parts_of(edited) if is_revoked(entries, key, part)}
    added_passwords = set(new.passwords) - parts_of(before) - parts_of(shared)
    has_new_password = bool(added_passwords - revoked)
    passwords = [each for each in new.passwords if each not in revoked]
    if current is None:
        is_created = has_new_password or (old is None and not revoked)
        return join_user(new._replace(passwords=passwords)) if is_created else b""

    if not has_new_password:
        # A line that returns to a revoked password would otherwise leave the user without one.
        removed = set() if added_passwords else parts_of(before) - parts_of(edited)
        passwords = [each for each in current.passwords if each not in removed]
    state, rights = current.state, current.rights
    if new.state not in parts_of(before) and (has_new_password or new.state not in revoked):
        state = new.state
    if new.rights not in parts_of(before):
        # A line that returns to rights which a command has replaced adds nothing.
        base = new.rights if new.rights in revoked else old.rights if old else current.rights
        users = [
            values.parse_user(key.removeprefix(USER), each) for each in (new.rights, base, current.rights)
        ]
        rights = b" ".join([new.rights, *limiting_rules(*users)])
    return join_user(UserParts(state, passwords, rights))
