"""What the leader of one term does with the shared state: recover it, change it, and commit the changes.

docs/design/group.md has the rules S1 to S5. The state is not in the log, which other servers and backup tools read.
Instead `Quorum.commit_limit` keeps the log from committing beyond a change until that is committed too, so replies,
handovers and changes of members wait for it as they do for a write.
"""

from collections import ChainMap, deque
from typing import Final, NamedTuple

from gossamer.engine.access.confirming import confirm_logins
from gossamer.engine.dispatch.shared_changes import SCRIPT, SCRIPT_FLUSH, SETTING, USER
from gossamer.replication.group.edit_history import HISTORY, EditHistory, Proposal
from gossamer.replication.group.elector import Elector
from gossamer.replication.group.member_keys import MEMBER_KEY
from gossamer.replication.group.proposals import outcome
from gossamer.replication.group.saved_users import ACL_SAVE
from gossamer.replication.group.shared_copy import SharedCopy
from gossamer.replication.group.shared_state import Change, Entries, Version, with_prefix
from gossamer.replication.group.shared_values import (
    DEFAULT_KEY,
    EVALUATED,
    LATER_DEFAULTS,
    UNDECIDED,
    describe,
    generation_of,
    without_generation,
)
from gossamer.replication.group.subscribers import Subscriber
from gossamer.replication.group.user_edits import REVOKED, granted_parts, revoked_key, revoked_parts
from gossamer.replication.quorum.hooks import EVERYTHING
from gossamer.replication.quorum.messages import Membership
from gossamer.replication.quorum.service import QuorumService

LEASE_US: Final = (
    500_000  # for this long after a report, a subscriber knows that it has every acknowledged change
)
LEASE_WAIT_US: Final = 600_000  # the same on the leader's clock
FIRST_VERSION_WAIT_US: Final = 1_000_000
HISTORY_MAX: Final = 10_000
HANDOVER_SCRIPTS_MAX: Final = 1000
HANDOVER_SCRIPTS_MAX_BYTES: Final = 4 << 20


class Uncommitted(NamedTuple):
    version: Version
    offset: int  # the end of the log before it
    is_observable: bool  # clients can see it on a follower


class SharedLeader:
    def __init__(
        self,
        quorum: QuorumService,
        elector: Elector,
        copy: SharedCopy,
        subscribers: list[Subscriber],
        has_data: bool,
    ) -> None:
        """`has_data`: it has founded the group with its own data, whose users it therefore decides."""
        self.quorum = quorum
        self.engine = quorum.engine
        self.machine = quorum.machine
        self.elector = elector
        self.copy = copy
        self.state = copy.state
        self.subscribers = subscribers
        self.has_data = has_data
        self.term = self.machine.vote.term
        self.began_us = self.engine.clock.monotonic_us()
        self.is_sharing = False  # it has recovered the state, or made its first version
        self.membership: Membership | None = None  # under which it made the last version
        self.draft: Entries = {}  # in effect here, and in no version yet
        self.draft_offset = -1  # negative without a draft
        self.uncommitted: deque[Uncommitted] = deque()
        self.committed: Version | None = None
        self.leases: dict[bytes, int] = {}  # their ends, by process
        self.history_added = HISTORY_MAX  # since it was last trimmed
        self.shared_cache: list[int] = []  # the script cache's counters when it was last shared
        self.machine.commit_limit = 0

    def advance(self) -> None:
        membership = self.machine.membership
        if membership is None or not (self.is_sharing or self.recover(membership)):
            return
        if membership is not self.membership:  # S3
            self.membership = membership
            self.open_draft(self.machine.committed)
        self.register_keys(membership)
        self.share_later_settings()
        self.accept(self.copy.proposals.open)
        for subscriber in self.subscribers:
            is_for_this_group = subscriber.version.group in (membership.group, membership.origin.group)
            if subscriber.proposals and is_for_this_group and self.machine.is_member(subscriber.member_id):
                self.accept(subscriber.proposals)
        if self.draft_offset >= 0:
            self.make_version(membership)

    # -- the beginning of a term --------------------------------------------------------------------------

    def voters(self) -> list[Subscriber]:
        """The members whose last report is from this term."""
        return [
            each
            for each in self.subscribers
            if each.term == self.term and self.machine.is_member(each.member_id)
        ]

    def members_without_sharing(self) -> set[bytes]:
        """The attached members of release 0.4.0, and those without `group-members`."""
        clients = self.quorum.controls.clients
        attached = [
            each.sender.member_id for each in self.machine.attached_members() if each.term == self.term
        ]
        return {each for each in attached if each in clients and not clients[each].has_named_group}

    def count(self, subscribers: list[Subscriber], counts_itself: bool) -> int:
        """The number of these members, and of those that cannot share and so must not block the others."""
        members = {each.member_id for each in subscribers} | self.members_without_sharing()
        return len(members) + (counts_itself and self.machine.is_member(self.machine.vote.member_id))

    def recover(self, membership: Membership) -> bool:
        """S1: go on once a majority has nothing newer. Returns whether the state is shared from now on."""
        mine = self.state.version
        behind = [each for each in self.voters() if not each.version.supersedes(mine, membership.group)]
        is_everyone = self.count(behind, True) == len(membership.members)
        intact = self.count([each for each in behind if not each.is_damaged], not self.copy.is_damaged())
        if intact < membership.majority() and not is_everyone:
            return False
        if mine.is_kept():
            if not self.has_latest_copy(membership):
                return False
            self.quorum.events.notice("The group continues with its original's users, settings and scripts")
        elif not mine.group or mine.group not in (membership.group, membership.origin.group):
            if not is_everyone or self.members_without_sharing():
                self.serve_without_sharing(membership)
                return False
            self.draft_first_version(behind)
        self.is_sharing = True
        self.copy.record_repair()
        return True

    def has_latest_copy(self, membership: Membership) -> bool:
        """Any listed server may have the latest kept state, also one that is not a member yet."""
        mine = self.state.version
        behind = {
            each.process for each in self.subscribers if not each.version.supersedes(mine, membership.group)
        }
        return len(behind - {b"", self.elector.process}) + 1 >= len(self.elector.listed)

    def serve_without_sharing(self, membership: Membership) -> None:
        """S5: the first version needs every member. Only one that is attached and can share is worth waiting for."""
        is_awaited = (
            len(self.machine.attached_members()) + 1 == len(membership.members)
            and not self.members_without_sharing()
            and self.engine.clock.monotonic_us() < self.began_us + FIRST_VERSION_WAIT_US
        )
        if not is_awaited:
            self.set_commit_limit(EVERYTHING)

    def draft_first_version(self, members: list[Subscriber]) -> None:
        """S5: where the members differ, choosing one would grant access or drop a limit by chance."""
        values = self.copy.values
        keys = values.configured_keys()
        self.open_draft(self.machine.committed)
        self.draft = dict.fromkeys(self.state.entries, b"")  # those of an earlier group in this directory
        mine, meanings = values.digests(keys), values.user_meanings()
        differing = {
            key
            for each in ([] if self.has_data else members)
            for key, _ in each.configuration.items() ^ mine.items()
            if key.startswith(USER) or (key in mine and key in each.configuration)
            if key not in meanings or meanings[key] != each.meanings.get(key)
        }
        self.capture([key for key in keys if key not in differing] + values.script_keys(False))
        self.draft |= dict.fromkeys(differing, UNDECIDED)
        self.quorum.events.notice("The members share their users, settings and scripts from now on")

    # -- changes ------------------------------------------------------------------------------------------

    def open_draft(self, offset: int) -> None:
        if self.draft_offset < 0 or offset < self.draft_offset:
            self.draft_offset = offset
            self.machine.commit_limit = min(self.machine.commit_limit, offset)

    def value_of(self, key: bytes) -> bytes:
        return self.draft[key] if key in self.draft else self.state.entries.get(key, b"")

    def put(self, key: bytes, value: bytes) -> None:
        if value == self.value_of(key):
            return
        if self.draft_offset < 0:
            stream = self.quorum.replicas.stream
            self.open_draft(stream.offset())
            stream.feed_ping()  # so that every later reply depends on an offset beyond the limit
        self.draft[key] = value

    def capture(self, keys: list[bytes], is_by_command: bool = True) -> None:
        """Draft this server's present values of these keys."""
        for key in keys:
            if key == SCRIPT_FLUSH:
                self.put(key, self.machine.backend.new_id())
                self.capture(with_prefix([*self.state.entries, *self.draft], SCRIPT))
                continue
            value = self.copy.values.read(key)
            if value and key.startswith(USER):
                generation = generation_of(self.value_of(key)) or self.machine.backend.new_id()
                self.engine.acl.users[key.removeprefix(USER)].generation = generation
                self.engine.acl.has_unconfirmed = True
                value = generation + value
            if key.startswith(USER):
                self.record_revocations(key, value, is_by_command)
            self.put(key, value)

    def record_history(self, keys: list[bytes]) -> None:
        for key in keys:
            self.put(key, b"%d" % (self.state.version.number + 1))
        self.history_added += len(keys)

    def record_file(self, keys: list[bytes]) -> None:
        """These values, with all users, are a file's. Members with that file must not apply it again at a restart."""
        loaded = {key: value for key in keys if (value := self.value_of(key)) != UNDECIDED}
        self.record_history(self.copy.proposals.history.keys_of_file(loaded))

    def record_acl_load(self) -> None:
        users = self.engine.acl.users
        for name, user in users.items():
            key = USER + name
            if key != DEFAULT_KEY and not self.engine.limits.compat.acl_load_keeps_clients:
                user.generation = self.machine.backend.new_id()  # the followers then close its clients too
                self.put(key, user.generation + without_generation(key, self.value_of(key)))
        self.record_file([USER + name for name in users])

    def record_acl_save(self, is_saved_here: bool) -> None:
        undecided = [key for key in with_prefix(self.copy.undecided, USER) if self.value_of(key) == UNDECIDED]
        entry = self.copy.saved_users.new_entry(self.machine.backend.new_id(), undecided, is_saved_here)
        self.put(ACL_SAVE, entry)
        self.record_file([USER + name for name in self.engine.acl.users])  # the members may share one file

    def record_revocations(self, key: bytes, value: bytes, is_by_command: bool) -> None:
        values = self.copy.values
        removed = revoked_parts(values, self.value_of(key), value, is_by_command)
        self.record_history([revoked_key(key, part) for part in removed])
        for part in granted_parts(values, value):
            self.put(revoked_key(key, part), b"")

    def trim_history(self) -> None:
        self.history_added = 0
        entries = self.state.entries
        for prefix in (HISTORY, REVOKED):
            for key in sorted(with_prefix(entries, prefix), key=lambda each: int(entries[each]))[
                :-HISTORY_MAX
            ]:
                self.draft.setdefault(key, b"")

    def share_later_settings(self) -> None:
        """A leader of an earlier release drops the proposal of a setting that it does not know."""
        for key, default in LATER_DEFAULTS.items():
            if not self.value_of(key) and self.copy.values.read(key) != default:
                self.capture([key])

    def accept(self, proposals: dict[bytes, Proposal]) -> None:
        entries = ChainMap(self.draft, self.state.entries)
        history = EditHistory(self.copy.values, entries)
        unsettled = history.remainders(proposals)
        if not unsettled:
            return
        values = outcome(self.copy.values, entries, unsettled)
        if values:
            self.quorum.events.notice(
                f"Taking these from a member's edited configuration: {describe(values)}"
            )
        self.copy.values.write(list(values), entries.new_child(values))
        # A library that only this member lacks is no reason to switch a setting off on the others.
        unusable = [key for key in values if key in LATER_DEFAULTS and key in self.copy.values.refused]
        self.capture([key for key in values if key not in unusable], is_by_command=False)
        for key in unusable:
            self.put(key, values[key])
        for key, each in unsettled.items():
            self.record_history(history.keys_of_edit(key, each))

    def register_keys(self, membership: Membership) -> None:
        """Register the keys of the servers at the group's addresses, and revoke those of other addresses."""
        hashes = {each.process: each.key_hash for each in self.subscribers}
        if self.copy.file.is_saved():
            hashes[self.elector.process] = self.copy.keys.newest_hash()
        addresses = [*self.elector.listed, *[each.address for each in membership.members]]
        for address, view in self.elector.views.items():
            key_hash = hashes.get(view.heartbeat.process)
            if key_hash and address in addresses:
                self.put(MEMBER_KEY + address, key_hash)
        for key in self.copy.keys.registered:
            if key.removeprefix(MEMBER_KEY) not in addresses:
                self.put(key, b"")

    def share_script_cache(self) -> None:
        """Before a handover: add the scripts that EVAL has cached, the oldest first, up to a limit."""
        scripts = self.engine.scripts
        cache = [len(scripts.known), int(scripts.cached_bytes), int(scripts.evicted)]
        if self.shared_cache == cache:
            return
        self.shared_cache = cache
        entries = self.state.entries
        self.capture([key for key in with_prefix(entries, SCRIPT) if entries[key].startswith(EVALUATED)])
        size = 0
        for key in self.copy.values.script_keys(True)[:HANDOVER_SCRIPTS_MAX]:
            size += len(self.copy.values.read(key))
            if size <= HANDOVER_SCRIPTS_MAX_BYTES:
                self.capture([key])

    def make_version(self, membership: Membership) -> None:
        if self.history_added > HISTORY_MAX // 10:
            self.trim_history()
        base = self.state.version
        version = Version(membership.group, self.term, base.number + 1)
        is_observable = any(
            key.startswith((USER, SETTING, SCRIPT, SCRIPT_FLUSH, ACL_SAVE))
            and not value.startswith(EVALUATED)
            for key, value in self.draft.items()
        )
        self.uncommitted.append(Uncommitted(version, self.draft_offset, is_observable))
        self.copy.apply(Change(base, version, self.draft), True)
        self.draft = {}
        self.draft_offset = -1

    # -- commits ------------------------------------------------------------------------------------------

    def is_settled(self) -> bool:
        return not self.uncommitted and self.draft_offset < 0

    def commit(self) -> None:
        if not self.is_sharing:
            return
        while self.uncommitted and self.is_committed(self.uncommitted[0]):
            self.committed = self.uncommitted.popleft().version
        if self.has_lease():
            self.engine.acl.current_until_us = self.machine.lease_until_us
            confirm_logins(self.engine)
        offsets = [each.offset for each in self.uncommitted]
        self.set_commit_limit(min([*offsets, EVERYTHING if self.draft_offset < 0 else self.draft_offset]))

    def is_committed(self, change: Uncommitted) -> bool:
        """S2: a majority has saved it. S4: no member that lacks it still has a lease, also from an earlier leader."""
        membership = self.machine.membership
        assert membership is not None
        voters = [each for each in self.voters() if each.has(change.version)]
        if (
            self.count([each for each in voters if each.is_saved], self.copy.file.is_saved())
            < membership.majority()
        ):
            return False
        if not change.is_observable:
            return True
        now_us = self.engine.clock.monotonic_us()
        if now_us < self.began_us + LEASE_WAIT_US and self.count(voters, True) < len(membership.members):
            return False
        self.leases = {process: until_us for process, until_us in self.leases.items() if until_us > now_us}
        return self.leases.keys() <= {each.process for each in self.subscribers if each.has(change.version)}

    def set_commit_limit(self, offset: int) -> None:
        if offset != self.machine.commit_limit:
            self.machine.commit_limit = offset
            self.machine.count()
            self.quorum.release_replies()

    def has_lease(self) -> bool:
        return self.committed is not None and self.machine.lease_until_us > self.engine.clock.monotonic_us()

    def grant_lease(self, subscriber: Subscriber) -> int:
        """Returns the number of the committed version; 0 if the subscriber gets no lease."""
        if self.committed is None or not self.has_lease() or not subscriber.has(self.committed):
            return 0
        self.leases[subscriber.process] = self.engine.clock.monotonic_us() + LEASE_WAIT_US
        return self.committed.number
