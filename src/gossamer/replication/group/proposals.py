"""The edits to a member's own files and command line, which it proposes to its group.

A member remembers the users and shared settings with which it started, and at its next start proposes those that
differ. It uses a proposed value at once, so that an edited password works on it even without a majority.

The shared state records the version at which each recent proposal was taken. A proposal is settled once an equal one
has been taken after a version that it names, so an edit to every member's file takes effect once. For a password or a
user, that is the version at which the member last read or wrote its file: an edit that reaches it late undoes no later
change.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

from gossamer.engine.access.users import hashed
from gossamer.engine.dispatch.shared_changes import USER
from gossamer.replication.group.shared_file import SharedFile
from gossamer.replication.group.shared_state import Entries, number_in, pack, unpack, with_prefix
from gossamer.replication.group.shared_values import (
    DEFAULT_KEY,
    REQUIREPASS,
    SharedValues,
    describe,
    digest_of,
    is_credential,
)
from gossamer.replication.group.user_edits import NO_PASSWORD, is_revoked, merge_user, parts_of

HISTORY: Final = (
    b"history:"  # and the digest of an entry: the number of the version that last took it from a member
)
ACL_LOAD: Final = b"acl-load"  # a key in the history, alone and with each user that the file had


class Proposal(NamedTuple):
    value: bytes
    since: int
    before: bytes | None  # the value that was edited; None for the change of a command

    def encode(self) -> bytes:
        fields = {b"value": self.value, b"since": b"%d" % self.since}
        return pack(fields if self.before is None else fields | {b"before": self.before})


def history_key(key: bytes, value: bytes) -> bytes:
    return HISTORY + digest_of(key, value)


def set_at(entries: Entries, key: bytes, value: bytes) -> int:
    """The last version that took this value from a file. ACL LOAD also takes the absence of a user."""
    number = number_in(entries, history_key(key, value))
    if key.startswith(USER) and not value:
        loaded = set_at(entries, ACL_LOAD, b"")
        if set_at(entries, ACL_LOAD, key) < loaded:
            return max(number, loaded)
    return number


def encode_proposals(proposals: dict[bytes, Proposal]) -> bytes:
    return pack({key: each.encode() for key, each in proposals.items()})


def decode_proposals(data: bytes) -> dict[bytes, Proposal]:
    """Raises MalformedMessage."""
    fields = {key: unpack(each) for key, each in unpack(data).items()}
    return {
        key: Proposal(each.get(b"value", b""), number_in(each, b"since"), each.get(b"before"))
        for key, each in fields.items()
    }


def outcome(
    values: SharedValues, entries: Mapping[bytes, bytes], proposals: dict[bytes, Proposal]
) -> Entries:
    """The entries to which one member's proposals lead."""
    merged: Entries = {}
    for key, (value, _, before) in proposals.items():
        if before is not None and key.startswith(USER):
            merged[key] = merge_user(values, entries, key, before, value)
        elif before is not None and key == REQUIREPASS:
            if not is_revoked(entries, DEFAULT_KEY, b"#" + hashed(value[1:]) if value[1:] else NO_PASSWORD):
                merged[key] = value
        else:
            merged[key] = value
    return merged


class Proposals:
    def __init__(self, file: SharedFile, values: SharedValues) -> None:
        self.file = file
        self.state = file.state
        self.values = values
        self.configured = unpack(file.own.get(b"configured", b""))
        self.open = decode_proposals(file.own.get(b"proposals", b""))

    def find_edits(self) -> None:
        """At the start, while the server still has the values of its own configuration."""
        before = self.configured
        self.configured = now = self.values.read_all(self.values.configured_keys())
        started_at = number_in(self.file.own, b"started-at")
        for key in before | now if self.state.version.group else ():
            old, new = before.get(key, b""), now.get(key, b"")
            # A setting that only one of the two has came or went with a release.
            if (key.startswith(USER) or (old and new)) and digest_of(key, old) != digest_of(key, new):
                since = started_at if is_credential(key) else self.state.version.number
                self.open[key] = Proposal(new, since, self.open[key].before if key in self.open else old)
        if DEFAULT_KEY in self.open and NO_PASSWORD in parts_of(now[DEFAULT_KEY]):
            self.keep_login_required(now[REQUIREPASS][1:] != b"")
        self.settle(self.state.version.number)
        if self.open:
            self.file.log.notice(
                f"Proposing this member's edited configuration to the group: {describe(self.open)}"
            )
        self.record_start()

    def keep_login_required(self, has_requirepass: bool) -> None:
        """A forgotten flag or file leaves the default user without a password. That must not open the whole group."""
        default = self.values.engine.acl.default
        is_open = {b"on", NO_PASSWORD} <= parts_of(self.state.entries.get(DEFAULT_KEY, b""))
        if has_requirepass:
            self.file.log.warning(
                "This member has requirepass, but its ACL file or a user line leaves the default user without a "
                "password. The group keeps its default user"
            )
            del self.open[DEFAULT_KEY]
        elif default.enabled and default.unrestricted and not is_open:
            self.file.log.warning(
                "This member's configuration now gives full access without a password. The group keeps its default "
                'user; to remove the password, use CONFIG SET requirepass "" or ACL SETUSER default'
            )
            del self.open[DEFAULT_KEY]
            self.open.pop(REQUIREPASS, None)

    def record_start(self) -> None:
        self.file.set_own({b"started-at": b"%d" % self.state.version.number})
        self.store()

    def record_files(self, values: Entries, has_all_users: bool) -> None:
        """The files have these values now, by a command and not by an edit."""
        if has_all_users:
            for key in with_prefix(self.configured, USER):
                del self.configured[key]
            self.file.set_own({b"started-at": b"%d" % self.state.version.number})
        self.configured |= values
        self.store()

    def add_change(self, key: bytes) -> None:
        """Propose what a command has changed on this member."""
        self.open[key] = Proposal(self.values.read(key), self.state.version.number, None)

    def settle(self, committed: int) -> list[bytes]:
        """Drop the proposals that versions up to this one have settled, and return their keys."""
        entries = self.state.entries
        settled = [
            key
            for key, each in self.open.items()
            if each.since < set_at(entries, key, each.value) <= committed
        ]
        outdated = [
            key
            for key in settled
            if digest_of(key, self.open[key].value) != digest_of(key, entries.get(key, b""))
        ]
        if outdated:
            self.file.log.warning(
                f"This member's configuration has values that the group has had and replaced: {describe(outdated)}. "
                "They are not used, or only in part. To have them again, use ACL SETUSER or CONFIG SET"
            )
        for key in settled:
            del self.open[key]
        if settled:
            self.record_start()  # it may have missed versions while it was down
        return settled

    def store(self) -> None:
        self.file.set_own({b"configured": pack(self.configured), b"proposals": encode_proposals(self.open)})
