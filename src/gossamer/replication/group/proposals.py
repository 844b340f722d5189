"""The edits to a member's own files and command line, which it proposes to its group.

A member remembers the users and shared settings with which it started, and at its next start proposes those whose
meaning differs. It uses a proposed value at once, so that an edited password works on it even without a majority. A
proposal is settled once the group has taken it, from this member or another (edit_history.py).
"""

from collections.abc import Iterable, Mapping

from gossamer.engine.access.users import DEFAULT_USER, hashed
from gossamer.engine.dispatch.shared_changes import SETTING, USER
from gossamer.replication.group.edit_history import EditHistory, Proposal
from gossamer.replication.group.shared_file import SharedFile
from gossamer.replication.group.shared_state import Entries, number_in, pack, unpack, with_prefix
from gossamer.replication.group.shared_values import (
    DEFAULT_KEY,
    LATER_DEFAULTS,
    REQUIREPASS,
    SharedValues,
    describe,
)
from gossamer.replication.group.user_edits import (
    NO_PASSWORD,
    base_of_two_edits,
    is_password_revoked,
    join_user,
    merge_user,
    passwords_of,
    split_user,
)
from gossamer.replication.group.user_rights import is_open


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
            password = b"#" + hashed(value[1:]) if value[1:] else NO_PASSWORD
            if not is_password_revoked(entries, DEFAULT_KEY, password):
                merged[key] = value
        else:
            merged[key] = value
    return merged


class Proposals:
    def __init__(self, file: SharedFile, values: SharedValues) -> None:
        self.file = file
        self.state = file.state
        self.values = values
        self.history = EditHistory(values, file.state.entries)
        self.configured = unpack(file.own.get(b"configured", b""))
        self.open = decode_proposals(file.own.get(b"proposals", b""))
        # By key, the version at which this member knew its file's value, if that was after its start. The key USER
        # stands for the users that its files lack.
        self.known_at = unpack(file.own.get(b"known-at", b""))

    def find_edits(self, now: Entries) -> None:
        """At the start. `now` has the values of this member's own configuration."""
        before, self.configured = self.configured, now
        # A file may get a new directive together with the upgrade.
        before = {
            key: value for key, value in LATER_DEFAULTS.items() if key not in self.state.entries
        } | before
        for key in self.values.differing(before, now) if self.state.version.group else ():
            old, new = before.get(key, b""), now.get(key, b"")
            known_at = number_in(self.known_at, key if old else USER)
            since = max(number_in(self.file.own, b"started-at"), known_at)
            self.open[key] = Proposal(new, since, self.base_of_edit(key, old, new))
        if DEFAULT_KEY in self.open and self.open[DEFAULT_KEY].before is not None:
            self.keep_login_required(self.open[DEFAULT_KEY])
        self.settle(self.state.version.number)
        if self.open:
            self.file.log.notice(
                f"Proposing this member's edited configuration to the group: {describe(self.open)}"
            )
        self.record_start()

    def base_of_edit(self, key: bytes, old: bytes, new: bytes) -> bytes | None:
        """The group may or may not have taken an earlier edit that is still open, so the changes of both count."""
        if key not in self.open:
            return old
        base = self.open[key].before
        if base is None or not key.startswith(USER):
            return base
        return base_of_two_edits(self.values, base, old, new)

    def keep_login_required(self, proposal: Proposal) -> None:
        """A forgotten flag or file leaves the default user without a password. That must not open the whole group."""
        line = split_user(proposal.value)
        if line is None or line.state != b"on" or NO_PASSWORD not in line.passwords:
            return
        shared = self.state.entries.get(DEFAULT_KEY, b"")
        has_requirepass = self.configured[REQUIREPASS] != b"="
        if is_open(self.values.parse_user(DEFAULT_USER, proposal.value)):
            if self.values.meaning(DEFAULT_KEY, shared) == self.values.meaning(DEFAULT_KEY, proposal.value):
                return
            self.file.log.warning(
                "This member's configuration now gives full access without a password. The group keeps its default "
                'user; to remove the password, use CONFIG SET requirepass "" or ACL SETUSER default'
            )
            del self.open[DEFAULT_KEY]
            if not has_requirepass:
                self.open.pop(REQUIREPASS, None)
        elif has_requirepass and NO_PASSWORD not in (unedited := passwords_of(proposal.before or b"")):
            self.file.log.warning(
                "This member has requirepass, but its ACL file or a user line leaves the default user without a "
                "password. The group's default user keeps its passwords"
            )
            self.open[DEFAULT_KEY] = proposal._replace(value=join_user(line._replace(passwords=unedited)))

    def record_start(self) -> None:
        self.known_at = {}
        self.file.set_own({b"started-at": b"%d" % self.state.version.number})
        self.store()

    def record_known(self, keys: Iterable[bytes]) -> None:
        self.known_at |= dict.fromkeys(keys, b"%d" % self.state.version.number)
        self.store()

    def record_settings(self, values: Entries) -> None:
        """The files have these settings now, by a command and not by an edit. The command line overrides them."""
        overridden = [SETTING + name.encode() for name in self.values.engine.config.command_line_directives]
        written = {key: value for key, value in values.items() if key not in overridden}
        self.configured |= written
        self.record_known(written)

    def record_users(self, users: Entries) -> None:
        """Like `record_settings`, for all users of the files."""
        overridden = [USER + name for name in self.values.engine.config.command_line_users]
        for key in with_prefix(self.configured, USER):
            if key not in overridden:
                del self.configured[key]
                self.known_at.pop(key, None)
        written = {key: value for key, value in users.items() if key not in overridden}
        self.configured |= written
        self.record_known([USER, *written])

    def add_change(self, key: bytes) -> None:
        """Propose what a command has changed on this member."""
        self.open[key] = Proposal(self.values.read(key), self.state.version.number, None)

    def untaken(self) -> dict[bytes, Proposal]:
        return self.history.remainders(self.open)

    def settle(self, committed: int) -> list[bytes]:
        """Drop the proposals that versions up to this one have settled, and return their keys."""
        untaken = self.untaken()
        settled = {
            key: each.value
            for key, each in self.open.items()
            if key not in untaken and self.history.taken_at(key, each.value) <= committed
        }
        shared = {key: self.state.entries.get(key, b"") for key in settled}
        if outdated := self.values.differing(settled, shared):
            self.file.log.warning(
                f"This member's configuration has values that the group has had and replaced: {describe(outdated)}. "
                "They are not used, or only in part. To have them again, use `gossamer config apply`, ACL SETUSER or "
                "CONFIG SET. If you are locked out, give a user in the file a password that it has never had"
            )
        for key in settled:
            del self.open[key]
        if settled:  # this member may have missed versions while it was down
            self.record_known([key if value else USER for key, value in settled.items()])
        return list(settled)

    def store(self) -> None:
        self.file.set_own(
            {
                b"configured": pack(self.configured),
                b"proposals": encode_proposals(self.open),
                b"known-at": pack(self.known_at),
            }
        )
