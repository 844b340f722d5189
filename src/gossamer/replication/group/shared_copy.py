"""One member's copy of the shared state: in its file, and in effect on its server, beneath its own proposals."""

from collections import ChainMap
from collections.abc import Mapping
from typing import NamedTuple

from gossamer.config.shared import is_shared
from gossamer.engine.access.confirming import end_revoked_logins
from gossamer.engine.dispatch.shared_changes import SCRIPT, SCRIPT_FLUSH, SETTING, USER
from gossamer.replication.group.member_keys import MEMBER_KEY, MemberKeys
from gossamer.replication.group.proposals import ACL_LOAD, Proposals, outcome, set_at
from gossamer.replication.group.shared_file import SharedFile
from gossamer.replication.group.shared_state import Change, Entries, SharedState, with_prefix
from gossamer.replication.group.shared_values import (
    UNDECIDED,
    SharedValues,
    describe,
    digest_of,
    is_credential,
)
from gossamer.replication.quorum.messages import MalformedMessage
from gossamer.replication.quorum.service import QuorumService


class AclLoad(NamedTuple):
    users: Entries  # in this member's file
    since: int  # the version at which it was read


class SharedCopy:
    def __init__(self, quorum: QuorumService) -> None:
        self.quorum = quorum
        self.engine = engine = quorum.engine
        self.link = quorum.link
        self.log = quorum.events
        self.state = SharedState()
        self.values = SharedValues(engine)
        self.file = SharedFile(quorum.persistence.disk, f"{quorum.state.name()}-shared", self.log, self.state)
        self.undecided: set[bytes] = set()
        self.acl_load: AclLoad | None = (
            None  # until it is committed, the next start counts the file as edited
        )
        self.load()
        self.keys = MemberKeys(engine, self.file)
        self.proposals = Proposals(self.file, self.values)
        self.proposals.find_edits()
        if self.state.version.group:
            self.adopt()

    def load(self) -> None:
        try:
            self.file.load()
        except (OSError, MalformedMessage) as error:
            self.log.warning(
                f"{self.file.name} is damaged ({error}): getting the group's users and settings from the others"
            )
            self.file.set_own({b"damaged": b"1"})

    def is_damaged(self) -> bool:
        """Whether this member may have forgotten a version that it had confirmed."""
        return self.file.own.get(b"damaged") == b"1"

    def record_repair(self) -> None:
        if self.is_damaged():
            self.file.set_own({b"damaged": b"0"})

    def in_effect(self) -> Mapping[bytes, bytes]:
        return ChainMap(outcome(self.values, self.state.entries, self.proposals.open), self.state.entries)

    def adopt(self) -> None:
        """Replace this server's own users and settings by the group's, and log where they differ."""
        keys = list(dict.fromkeys([*self.values.configured_keys(), *with_prefix(self.state.entries, USER)]))
        entries = self.in_effect()
        differing = [
            key
            for key, digest in self.values.digests(keys).items()
            if (value := entries.get(key, b"")) != UNDECIDED
            and (value or key.startswith(USER))
            and digest != digest_of(key, value)
        ]
        if differing:
            self.log.warning(
                f"This member's configuration differs from the group's, which is used: {describe(differing)}"
            )
        self.use([*keys, *with_prefix(self.state.entries, SCRIPT)])

    def use(self, keys: list[bytes]) -> None:
        """Put the values of these keys into effect."""
        if SCRIPT_FLUSH in keys:
            keys = [*keys, *with_prefix(self.state.entries, SCRIPT)]
        self.values.write(keys, self.in_effect())
        self.find_undecided(keys)
        if any(map(is_credential, keys)):
            end_revoked_logins(self.engine)

    def find_undecided(self, keys: list[bytes]) -> None:
        found = {key for key in keys if self.state.entries.get(key) == UNDECIDED}
        if not found <= self.undecided:
            self.log.warning(
                f"The members differ in {describe(found)}. Each keeps its own until you choose for the group, "
                "with ACL SETUSER, ACL DELUSER or CONFIG SET"
            )
        self.undecided = self.undecided.difference(keys) | found

    def apply(self, change: Change, is_in_effect: bool) -> None:
        """Move to a later version. The leader's own changes are in effect already."""
        former = self.state.version.group
        is_first = former != change.version.group
        changed = self.state.apply(change)
        self.file.add_change(change)
        if with_prefix(changed, MEMBER_KEY):
            self.keys.follow_state()
        if is_first:
            if former not in (self.quorum.group_id(), self.quorum.machine.origin().group):
                self.proposals.open.clear()  # they are edits for another group, and this member is new here
            self.proposals.record_start()
        elif USER + self.link.login_user() in changed:
            self.keys.renew()
        if is_in_effect:
            self.find_undecided(changed)
        elif is_first:
            self.adopt()
        else:
            self.use([*changed, *self.proposals.open])

    def settle(self, committed: int) -> None:
        """The versions up to this one are committed."""
        if self.proposals.open:
            self.use(self.proposals.settle(committed))
        load, entries = self.acl_load, self.state.entries
        if load is not None and load.since < (number := set_at(entries, ACL_LOAD, b"")) <= committed:
            self.acl_load = None
            if all(set_at(entries, key, value) >= number for key, value in load.users.items()):
                self.record_users(load.users)

    def record_rewrite(self) -> None:
        """After CONFIG REWRITE. What the command line overrides will be the same at the next start."""
        config = self.engine.config
        keys = [
            SETTING + each.name.encode()
            for each in config.directives
            if is_shared(each.name) and each.name not in config.command_line_directives
        ]
        self.proposals.record_files(self.values.read_all(keys), False)
        if not config.settings.aclfile:
            self.record_users({USER + name: self.values.read(USER + name) for name in self.engine.acl.users})
        self.file.save()

    def record_users(self, users: dict[bytes, bytes]) -> None:
        """This member's files have exactly these users, which a command has written or read."""
        self.acl_load = None
        for key in [USER + name for name in self.engine.config.command_line_users]:
            if key in self.proposals.configured:
                users[key] = self.proposals.configured[key]
        self.proposals.record_files(users, True)
        self.file.save()
