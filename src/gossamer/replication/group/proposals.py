"""The edits to a member's own files and command line, which it proposes to its group.

A member remembers digests of the users and shared settings with which it started, and at its next start proposes those
that differ. It uses a proposed value at once, so that an edited password works on it even without a majority.

The shared state records the version at which each recent value was set. A proposal is settled once its value has been
set after a version that the proposal names. So it takes effect at most once. For a password or a user, that version is
the one of the member's previous start, so a file that catches up late revives nothing that was revoked meanwhile.
"""

from typing import Final, NamedTuple

from gossamer.engine.dispatch.shared_changes import USER
from gossamer.replication.group.shared_file import SharedFile
from gossamer.replication.group.shared_state import Entries, number_in, pack, unpack, with_prefix
from gossamer.replication.group.shared_values import SharedValues, describe, digest_of, is_credential

HISTORY: Final = b"history:"  # and the digest of an entry: the number of the version that last set it


class Proposal(NamedTuple):
    value: bytes
    since: int


def history_key(key: bytes, value: bytes) -> bytes:
    return HISTORY + digest_of(key, value)


def set_at(entries: Entries, key: bytes, value: bytes) -> int:
    return number_in(entries, history_key(key, value))


def encode_proposals(proposals: dict[bytes, Proposal]) -> bytes:
    return pack(
        {key: pack({b"value": each.value, b"since": b"%d" % each.since}) for key, each in proposals.items()}
    )


def decode_proposals(data: bytes) -> dict[bytes, Proposal]:
    """Raises MalformedMessage."""
    fields = {key: unpack(each) for key, each in unpack(data).items()}
    return {key: Proposal(each.get(b"value", b""), number_in(each, b"since")) for key, each in fields.items()}


class Proposals:
    def __init__(self, file: SharedFile, values: SharedValues) -> None:
        self.file = file
        self.state = file.state
        self.values = values
        self.configured = unpack(file.own.get(b"configured", b""))  # digests, by key
        self.open = decode_proposals(file.own.get(b"proposals", b""))

    def find_edits(self) -> None:
        """At the start, while the server still has the values of its own configuration."""
        before = self.configured
        self.configured = self.values.digests(self.values.configured_keys())
        started_at = number_in(self.file.own, b"started-at")
        for key in before | self.configured if self.state.version.group else ():
            # A setting that only one of the two has came or went with a release.
            is_comparable = key.startswith(USER) or (key in before and key in self.configured)
            if is_comparable and before.get(key) != self.configured.get(key):
                grants_access = is_credential(key) and key in self.configured
                self.add(key, started_at if grants_access else self.state.version.number)
        self.settle(self.state.version.number)
        if self.open:
            self.file.log.notice(
                f"Proposing this member's edited configuration to the group: {describe(self.open)}"
            )
        self.record_start()

    def record_start(self) -> None:
        self.file.set_own({b"started-at": b"%d" % self.state.version.number})
        self.store()

    def record_files(self, digests: Entries, has_all_users: bool) -> None:
        """The files have these values now, by a command and not by an edit."""
        if has_all_users:
            for key in with_prefix(self.configured, USER):
                del self.configured[key]
        self.configured |= digests
        self.store()

    def add(self, key: bytes, since: int) -> None:
        self.open[key] = Proposal(self.values.read(key), since)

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
                "They are not used. To have them again, use ACL SETUSER or CONFIG SET"
            )
        for key in settled:
            del self.open[key]
        if settled:
            self.store()
        return settled

    def store(self) -> None:
        self.file.set_own({b"configured": pack(self.configured), b"proposals": encode_proposals(self.open)})
