"""Merges an edit to a user in a member's file with the group's version of that user.

A file may be older than the group's users. So only the edited part of a line is used, and no file brings back what a
command has taken away. For that, the shared state has an entry for each part of a user that a command has removed.
"""

from collections.abc import Mapping
from itertools import takewhile
from typing import Final, NamedTuple

from gossamer.replication.group.shared_values import UNDECIDED, digest_of

REVOKED: Final = b"revoked:"  # and a digest of the user's key and the part: the number of the version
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


def merge_user(entries: Mapping[bytes, bytes], key: bytes, before: bytes, edited: bytes) -> bytes | None:
    """The user after its line has changed from `before` to `edited`; None if that line is out of date."""
    shared = entries.get(key, b"")
    old, new, current = split_user(before), split_user(edited), split_user(shared)
    if new is None or shared == UNDECIDED:
        return edited
    revoked = {part for part in parts_of(edited) if entries.get(revoked_key(key, part))}
    added = parts_of(edited) - parts_of(before) - parts_of(shared)
    if (added - revoked).intersection(new.passwords):
        # A new password shows that the line is meant as it stands. So an administrator who is locked out gets back in.
        return join_user(new._replace(passwords=[each for each in new.passwords if each not in revoked]))
    if added & revoked or (current is None and old is not None):
        return None
    if current is None or old is None:
        return edited
    removed = set(old.passwords).difference(new.passwords)
    return join_user(
        UserParts(
            current.state if new.state == old.state else new.state,
            [each for each in current.passwords if each not in removed],
            current.rights if new.rights == old.rights else new.rights,
        )
    )
