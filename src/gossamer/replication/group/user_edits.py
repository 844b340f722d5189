"""Merges an edit to a user in a member's file with the group's version of that user.

A user has three parts, which are merged one by one: the state, the passwords and the rights. What an edit takes away,
the user loses. But a file may be older than the group's users, so it brings back nothing that a command has taken away.
For that, the shared state has an entry for each part of a user that was removed.
"""

from collections.abc import Mapping
from itertools import takewhile
from typing import Final, NamedTuple

from gossamer.engine.dispatch.shared_changes import USER
from gossamer.replication.group.shared_values import DEFAULT_KEY, UNDECIDED, SharedValues, digest_of
from gossamer.replication.group.user_rights import is_open, limiting_rules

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


def passwords_of(value: bytes) -> list[bytes]:
    user = split_user(value)
    return [] if user is None else user.passwords


def parts_of(values: SharedValues, value: bytes) -> set[bytes]:
    """The state, each password, and the meaning of the rights."""
    user = split_user(value)
    return set() if user is None else {user.state, *user.passwords, values.meaning_of_rules(user.rights)}


def removed_parts(values: SharedValues, before: bytes, after: bytes) -> set[bytes]:
    return parts_of(values, before) - parts_of(values, after) - {b"off"}


def with_parts(values: SharedValues, value: bytes, source: bytes, parts: set[bytes]) -> bytes:
    """A user with these parts of another version of it."""
    user, other = split_user(value), split_user(source)
    if user is None or other is None:
        return value
    state = other.state if other.state in parts else user.state
    passwords = [*user.passwords, *[each for each in other.passwords if each in parts]]
    rights = other.rights if values.meaning_of_rules(other.rights) in parts else user.rights
    return join_user(UserParts(state, passwords, rights))


def base_of_two_edits(values: SharedValues, first: bytes, second: bytes, third: bytes) -> bytes:
    """A user that differs from `third` in every part in which `first` or `second` does."""
    earlier, latest = [user for each in (second, first) if (user := split_user(each))], split_user(third)
    if latest is None or not earlier:
        return first or second
    unedited = parts_of(values, first) & parts_of(values, second)
    passwords = dict.fromkeys(each for user in earlier for each in user.passwords)
    meaning = values.meaning_of_rules(latest.rights)
    states = [user.state for user in earlier if user.state != latest.state]
    rights = [user.rights for user in earlier if values.meaning_of_rules(user.rights) != meaning]
    return join_user(
        UserParts(
            states[0] if states else latest.state,
            [each for each in passwords if each in unedited or each not in latest.passwords],
            rights[0] if rights else latest.rights,
        )
    )


# -- what was removed -------------------------------------------------------------------------------------


def revoked_key(key: bytes, part: bytes) -> bytes:
    return REVOKED + digest_of(key, b" " + part)


def revoked_parts(values: SharedValues, before: bytes, after: bytes, is_by_command: bool) -> list[bytes]:
    """The parts to record when a user changes. Release 0.5.0 knows rights only by their text."""
    removed, old = removed_parts(values, before, after), split_user(before)
    if old is None:
        return []
    passwords = [each for each in old.passwords if each in removed]
    if not is_by_command:
        return [BY_FILE + each for each in passwords]
    if values.meaning_of_rules(old.rights) in removed:
        removed.add(old.rights)
    return sorted(removed) + ([ANY_PASSWORD] if passwords else [])


def granted_parts(values: SharedValues, value: bytes) -> list[bytes]:
    """The records of removals that end when a user has this value."""
    user = split_user(value)
    if user is None:
        return []
    return [*sorted(parts_of(values, value)), user.rights, *[BY_FILE + each for each in user.passwords]]


def is_revoked(entries: Mapping[bytes, bytes], key: bytes, part: bytes) -> bool:
    """A file may be rolled back to its earlier password, until a command removes any password of that user."""
    by_command, by_file, any_password = (
        int(entries.get(revoked_key(key, each)) or 0) for each in (part, BY_FILE + part, ANY_PASSWORD)
    )
    return by_command > 0 or 0 < by_file <= any_password


def is_password_revoked(entries: Mapping[bytes, bytes], key: bytes, password: bytes) -> bool:
    """A user without a password accepts any, so for it every password is a restriction."""
    return NO_PASSWORD not in passwords_of(entries.get(key, b"")) and is_revoked(entries, key, password)


# -- merging ----------------------------------------------------------------------------------------------


def merge_user(
    values: SharedValues, entries: Mapping[bytes, bytes], key: bytes, before: bytes, edited: bytes
) -> bytes:
    """The user after its line has changed from `before` to `edited`."""
    shared = entries.get(key, b"")
    old, new, current = split_user(before), split_user(edited), split_user(shared)
    if new is None or shared == UNDECIDED:
        return edited
    name, meaning = key.removeprefix(USER), values.meaning_of_rules(new.rights)
    unedited = parts_of(values, before)
    allowed = [each for each in new.passwords if not is_password_revoked(entries, key, each)]
    has_new_password = not set(allowed) <= {*unedited, *passwords_of(shared)}
    # Only a password that the user has never had overrides a command, so an old line restores nothing.
    has_unused_password = any(
        each not in unedited
        and each not in passwords_of(shared)
        and not entries.get(revoked_key(key, BY_FILE + each))
        for each in allowed
    )
    is_state_revoked = is_revoked(entries, key, new.state)
    are_rights_revoked = is_revoked(entries, key, meaning) or is_revoked(entries, key, new.rights)
    if current is None:
        is_added = has_new_password or (old is None and allowed == new.passwords)
        is_created = has_unused_password or (is_added and not (is_state_revoked or are_rights_revoked))
        return join_user(new._replace(passwords=allowed)) if is_created else b""

    state, rights = current.state, current.rights
    if new.state not in unedited and (has_unused_password or not is_state_revoked):
        state = new.state
    passwords = allowed if has_new_password else remaining_passwords(old, new, current)
    if current.passwords and not passwords:  # the edits of several files have each removed a password
        passwords = allowed
    if meaning not in unedited:
        # A line that returns to rights which a command has replaced adds nothing.
        base = new.rights if are_rights_revoked else old.rights if old else current.rights
        users = [values.parse_user(name, each) for each in (new.rights, base, current.rights)]
        rights = b" ".join([new.rights, *limiting_rules(*users)])
    merged = join_user(UserParts(state, passwords, rights))
    # Neither the line nor the group's user gives full access without a password, but their mixture might.
    if key == DEFAULT_KEY and is_open(values.parse_user(name, merged)):
        return edited
    return merged


def remaining_passwords(old: UserParts | None, new: UserParts, current: UserParts) -> list[bytes]:
    """The passwords after an edit that adds none which the user may have."""
    before, after = set(old.passwords if old else []), set(new.passwords)
    if NO_PASSWORD in current.passwords and (old is None or before != after):
        return new.passwords
    if after - before and after.isdisjoint(current.passwords):
        return current.passwords  # the line has returned to a revoked password
    return [each for each in current.passwords if each not in before - after]
