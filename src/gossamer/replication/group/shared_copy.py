"""One member's copy of the shared state: in its file, and in effect on its server, beneath its own proposals."""

from collections import ChainMap
from collections.abc import Mapping
from contextlib import suppress
from typing import NamedTuple

from gossamer.base.errors import ConfigError
from gossamer.config.shared import is_shared
from gossamer.engine.access.confirming import end_revoked_logins
from gossamer.engine.dispatch.shared_changes import SCRIPT, SCRIPT_FLUSH, SETTING, USER
from gossamer.replication.group.file_values import entries_of, reread, values_in
from gossamer.replication.group.member_keys import MEMBER_KEY, MemberKeys
from gossamer.replication.group.proposals import Proposals, outcome
from gossamer.replication.group.saved_users import ACL_SAVE, SavedUsers
from gossamer.replication.group.shared_file import SharedFile
from gossamer.replication.group.shared_state import Change, Entries, SharedState, Version, with_prefix
from gossamer.replication.group.shared_values import (
    UNDECIDED,
    SharedValues,
    describe,
    is_credential,
)
from gossamer.replication.quorum.messages import MalformedMessage, decode_vote
from gossamer.replication.quorum.service import QuorumService
from gossamer.replication.quorum.state_file import SHARING_MARK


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
        self.discard_if_outdated()
        quorum.state.mark = SHARING_MARK
        self.keys = MemberKeys(engine, self.file)
        self.proposals = Proposals(self.file, self.values)
        configured = self.configured_values()
        if not self.proposals.configured:  # the first start, also of a clone that has kept the state
            self.proposals.configured = configured
        self.proposals.find_edits(configured)
        self.saved_users = SavedUsers(self.proposals)
        if with_prefix(self.proposals.open, USER):
            self.saved_users.mark_current()
        if self.state.version.group:
            self.adopt()

    def configured_values(self) -> Entries:
        """A server that was running before it became a member may have other values than its files."""
        if self.quorum.is_started:
            with suppress(ConfigError):  # INFO group-files reports it
                return values_in(reread(self.engine.config), self.engine.acl)
        return self.values.read_all(self.values.configured_keys())

    def load(self) -> None:
        try:
            self.file.load()
        except (OSError, MalformedMessage) as error:
            self.log.warning(
                f"{self.file.name} is damaged ({error}): getting the group's users and settings from the others"
            )
            self.file.set_own({b"damaged": b"1"})

    def discard_if_outdated(self) -> None:
        """If a server has continued the log with the users of its own files, under a primary that did the same.

        This member then is like a new one: it gets the state from a member that has kept sharing, if there is one.
        """
        if not self.file.expects_mark or not self.state.version.group or self.is_damaged():
            return
        files = self.quorum.state
        try:
            vote, synced = files.read(files.name()), files.read(files.synced_name())
            if vote is None or synced is None or SHARING_MARK in synced:
                return
            if decode_vote(vote).log_term <= self.state.version.term:
                return
        except OSError, MalformedMessage:
            return  # loading the log reports it
        self.log.warning(
            f"Discarding {self.file.name}: since it was written, this member has run without sharing users and "
            "settings, as release 0.4.0 does"
        )
        empty = Change(None, Version(), {})
        self.state.apply(empty)
        self.file.add_change(empty)
        self.file.set_own({b"proposals": b""})

    def is_damaged(self) -> bool:
        """Whether this member may have forgotten a version that it had confirmed."""
        return self.file.own.get(b"damaged") == b"1"

    def record_repair(self) -> None:
        if self.is_damaged():
            self.file.set_own({b"damaged": b"0"})

    def in_effect(self) -> Mapping[bytes, bytes]:
        return ChainMap(
            outcome(self.values, self.state.entries, self.proposals.untaken()), self.state.entries
        )

    def adopt(self) -> None:
        """Replace this server's own users and settings by the group's, and log where they differ."""
        keys = list(dict.fromkeys([*self.values.configured_keys(), *with_prefix(self.state.entries, USER)]))
        entries = self.in_effect()
        shared = {key: entries.get(key, b"") for key in keys if entries.get(key) != UNDECIDED}
        differing = self.values.differing(self.values.read_all(shared), shared)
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
        if is_first and self.state.version.is_kept():
            self.keys.add_key()
        changed = self.state.apply(change)
        self.file.add_change(change)
        if with_prefix(changed, MEMBER_KEY):
            self.keys.follow_state()
        if is_first:
            if former not in (self.quorum.group_id(), self.quorum.machine.origin().group):
                self.proposals.open.clear()  # they are edits for another group, and this member is new here
            self.proposals.record_start()
            self.saved_users.mark_current()
        elif USER + self.link.login_user() in changed:
            self.keys.renew()
        if is_in_effect:
            self.find_undecided(changed)
        elif is_first:
            self.adopt()
        else:
            self.use([*changed, *self.proposals.open])
        if ACL_SAVE in changed:
            self.saved_users.follow_state()

    def settle(self, committed: int) -> None:
        """The versions up to this one are committed."""
        if self.proposals.open:
            self.use(self.proposals.settle(committed))
        load, history = self.acl_load, self.proposals.history
        if load is not None and load.since < (number := history.loaded_at()) <= committed:
            self.acl_load = None
            if all(history.taken_at(key, value) >= number for key, value in load.users.items()):
                self.record_users(load.users)

    def record_rewrite(self) -> None:
        """After CONFIG REWRITE."""
        config = self.engine.config
        keys = [SETTING + each.name.encode() for each in config.directives if is_shared(each.name)]
        self.proposals.record_settings(self.values.read_all(keys))
        if not config.settings.aclfile:
            self.record_users(entries_of(self.engine.acl.users))
        self.file.save()

    def record_users(self, users: Entries) -> None:
        """This member's files have exactly these users, which a command has written or read."""
        self.acl_load = None
        self.proposals.record_users(users)
        self.saved_users.mark_current()
        self.file.save()
