"""Moves the keys of one open (migrating) slot, in every database, from node to node.

Owns the batch size, and what happens if both nodes have a key: the copy that clients see stays, and a different
one is written to a file first. Must not know who owns the slot afterwards.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import cached_property
from pathlib import Path
from typing import Final

from gossamer.base.crc16 import key_slot
from gossamer.base.peers import NOT_ALLOWED
from gossamer.datatypes.back_lengths import UNKNOWN, form_of_server
from gossamer.ops.cluster.plan import RESUME, MigrationOptions, journal_directory, slot_groups
from gossamer.ops.cluster.view import Member, ranges_text
from gossamer.ops.common import runtime
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Connection, Refused, Unreachable, Word, text_of
from gossamer.ops.common.errors import ErrorCause
from gossamer.ops.common.guard import check_change
from gossamer.ops.common.passwords import current, renewed
from gossamer.ops.common.refusals import is_login_error
from gossamer.ops.common.session import Session, Stop
from gossamer.ops.common.waiting import retry_refused
from gossamer.ops.data.dataset import DataError, key_text
from gossamer.resp.reply_reader import ErrorReply
from gossamer.system.files import sync_file

BATCH_S: Final = 0.02  # how long one MIGRATE may block its server at full speed
BATCH_KEYS_MAX: Final = 1000
BATCH_KEYS_MIN: Final = 10  # the minimum without a latency limit, however busy the machine is
REST_MAX_S: Final = 0.1
CONVERTED_AT_ONCE: Final = 50
CONVERSION_PAUSE_MS: Final = 5000  # a CLIENT PAUSE, which ends by itself if the tool is killed
RENEWALS: Final = 5  # of that pause, within its length
CONVERSION_TRIES: Final = 10
NOT_LOADED: Final = ("payload version", "Bad data format")
TRANSIENT: Final = ("CLUSTERDOWN", "TRYAGAIN", "LOADING")
RETRY_S: Final = 0.2
RETRY_FOR_S: Final = 30.0
KEPT_FILE: Final = "kept-keys.jsonl"


class BatchSizer:
    """Chooses how many keys to move at once, from the time that the last batch took."""

    def __init__(self, fixed_keys: int, max_latency_ms: float) -> None:
        self.is_fixed = fixed_keys > 0
        self.is_throttled = max_latency_ms > 0
        self.bound_s = max_latency_ms / 2000 if self.is_throttled else BATCH_S
        self.least = 1 if self.is_throttled else BATCH_KEYS_MIN
        self.keys = fixed_keys or self.least

    def record(self, keys: int, elapsed_s: float) -> None:
        """Adapt to a batch that has been moved, and sleep if a latency limit is set."""
        if not self.is_fixed:
            if elapsed_s > self.bound_s:
                self.keys = max(self.least, int(keys * self.bound_s / elapsed_s * 0.8))
            elif 2 * keys > self.keys and elapsed_s < self.bound_s / 2:
                self.keys = min(self.keys * 2, BATCH_KEYS_MAX)
        if self.is_throttled:
            runtime.sleep(min(elapsed_s, REST_MAX_S))  # clients get as much time as the keys took


class KeyMover:
    """Moves keys from `source` to `target`.

    Methods raise Refused, Unreachable and Stop, and DataError for a key that the target cannot load.
    """

    def __init__(self, session: Session, migration: MigrationOptions, source: Member, target: Member) -> None:
        self.session = session
        self.timeout_ms = migration.timeout_ms
        self.source = source
        self.target = target
        self.pace = BatchSizer(migration.pipeline, migration.max_latency_ms)
        self.source_wins = migration.replace  # whether different copies at the target are replaced
        self.duplicates = 0  # keys that both nodes had
        self.conflicts: set[int] = set()  # slots in which the source's value has replaced a different one
        self.before_migrate: Callable[[], None] = lambda: None

    def drain(self, slot: int, database: int, on_batch: Callable[[], None]) -> None:
        """Move the keys that a migrating slot has in one database."""
        with self.source.selected(database), self.target.selected(database):
            while keys := self.source.keys_in_slot(slot, self.pace.keys):
                started_s = runtime.monotonic()
                self.move(slot, keys)
                self.pace.record(len(keys), runtime.monotonic() - started_s)
                on_batch()

    def move_small(self, database: int, counts: dict[int, int]) -> set[int]:
        """Move slots that fit into one batch together, in two round trips for each batch.

        Returns the slots whose counted keys have moved. All others are left to `drain`, which handles errors.
        """
        moved: set[int] = set()
        small = [(slot, count) for slot, count in counts.items() if count <= self.pace.keys]
        if len(small) < 2 or self.forms_differ:
            return moved
        source = self.source
        with source.selected(database):
            while small:
                group = next(slot_groups(small, self.pace.keys))
                del small[: len(group)]
                found = zip(group, source.keys_in_slots(group), strict=True)
                batches = {slot: keys for (slot, _), keys in found if keys}
                words = self.prepare_migrate(replaces=False)
                started_s = runtime.monotonic()
                replies = source.connection.call_each([[*words, "KEYS", *keys] for keys in batches.values()])
                self.pace.record(sum(map(len, batches.values())), runtime.monotonic() - started_s)
                for slot, reply in zip(batches, replies, strict=True):
                    if not isinstance(reply, ErrorReply):
                        moved.add(slot)
                    elif reply.code() == b"IOERR":
                        raise self.unconfirmed(Refused(source.address, reply), batches.keys() - moved)
        return moved

    def unconfirmed(self, error: Refused, slots: Iterable[int]) -> Stop:
        return Stop(
            f"\n[ERR] {error}. {self.target} may have copies of keys of slots {ranges_text(slots)} that are still at "
            f"{self.source}, and any that a client deletes before the move resumes come back{RESUME}"
        )

    def prepare_migrate(self, replaces: bool) -> list[Word]:
        """Give the source time for a MIGRATE from its selected database. Returns the arguments, without the keys."""
        self.before_migrate()
        source, target, access = self.source, self.target, self.session.options.access
        source.connection.set_timeout(self.timeout_ms / 1000 * 2 + 5)
        # The source may know the target by another address than we do.
        address = next((n.address for n in source.known if n.node_id == target.node_id), target.address)
        if access.password and address != target.address and not access.allows(address):
            # The source would send our password there.
            raise Unreachable(address, NOT_ALLOWED, cause=ErrorCause.NOT_ALLOWED)
        words: list[Word] = ["MIGRATE", address.host, address.port, "", source.database, self.timeout_ms]
        if replaces:
            words.append("REPLACE")
        if access.user:
            words += ["AUTH2", access.user, current(access.password)]
        elif access.password and not target.connection.is_password_unused:
            words += ["AUTH", current(access.password)]
        return words

    def move(self, slot: int, keys: Sequence[bytes]) -> None:
        if self.migrate(keys, replaces=False):
            return
        self.keep_other_copies(slot, keys)
        if not self.migrate(keys, replaces=True):
            for begin in range(0, len(keys), CONVERTED_AT_ONCE):
                self.convert(keys[begin : begin + CONVERTED_AT_ONCE])

    def migrate(self, keys: Sequence[bytes], replaces: bool) -> bool:
        """MIGRATE. False if some keys stay because the target has them, or cannot read their format."""
        timeout_s = min(self.timeout_ms / 1000, RETRY_FOR_S)
        return retry_refused(lambda: self.try_migrate(keys, replaces), is_transient, timeout_s, RETRY_S)

    def try_migrate(self, keys: Sequence[bytes], replaces: bool, may_renew: bool = True) -> bool:
        password = self.session.options.access.password
        sent = current(password)
        words = self.prepare_migrate(replaces)
        try:
            if self.forms_differ:
                return self.migrate_unambiguous(words, keys)
            self.source.call(*words, "KEYS", *keys)
            return True
        except Refused as error:
            if any(part in error.text for part in ("BUSYKEY", *NOT_LOADED)):
                return False
            if may_renew and is_login_error(error.error.message) and renewed(password, sent):
                return self.try_migrate(keys, replaces, may_renew=False)
            if error.code() == "IOERR":
                raise self.unconfirmed(error, [key_slot(keys[0])]) from None
            raise

    @cached_property
    def forms_differ(self) -> bool:
        """Whether the servers may encode listpack back lengths differently.

        MIGRATE could then crash the target; see datatypes/back_lengths.py.
        """
        infos = [member.info("server") for member in (self.source, self.target)]
        if any("gossamer_version" in info for info in infos):
            return False  # Gossamer reads both forms, and asks the target which one to send
        forms = {
            form_of_server({k.encode(): v.encode(errors="replace") for k, v in info.items()})
            for info in infos
        }
        return len(forms) > 1 or UNKNOWN in forms

    def migrate_unambiguous(self, words: list[Word], keys: Sequence[bytes]) -> bool:
        """MIGRATE keys after checking, under WATCH, that their DUMP payloads cannot crash the target.

        Returns False if some keys fail that check or change meanwhile, so that `convert` must move them.
        """
        from gossamer.rdb.packed.ambiguous import form_of_payload

        connection = self.source.connection
        for begin in range(0, len(keys), CONVERTED_AT_ONCE):
            batch = keys[begin : begin + CONVERTED_AT_ONCE]
            requests: list[list[Word]] = []
            for key in batch:
                requests += [["ASKING"], ["WATCH", key], ["ASKING"], ["DUMP", key]]
            replies = connection.call_each(requests)
            if any(
                isinstance(reply, ErrorReply) or (isinstance(reply, bytes) and form_of_payload(reply))
                for reply in replies
            ):
                connection.call("UNWATCH")
                return False
            results = connection.call_each([["ASKING"], ["MULTI"], [*words, "KEYS", *batch], ["EXEC"]])[-1]
            if not isinstance(results, list):
                return False
            if isinstance(results[0], ErrorReply):
                raise Refused(self.source.address, results[0])
        return True

    def convert(self, keys: Sequence[bytes]) -> None:
        """Copy keys in a format that the target reads, then delete them. Writes to the source wait meanwhile."""
        from gossamer.ops.data.key_copy import copy_keys

        source = self.source
        for _ in range(CONVERSION_TRIES):
            payloads: dict[bytes, object] = {}
            try:
                with self.source_paused():
                    for key in keys:
                        call_on_local_key(source.connection, "WATCH", key)  # in case the pause ends early
                        if payload := call_on_local_key(source.connection, "DUMP", key):
                            payloads[key] = payload
                    try:
                        copy_keys(
                            source.connection, self.target.connection, source.database, [*payloads], True
                        )
                    except Refused, DataError:
                        self.withdraw(payloads)
                        raise
            except Refused, DataError:
                source.connection.call_each([["CLIENT", "UNPAUSE"], ["UNWATCH"]])
                raise
            deletions: list[list[Word]] = [["DEL", key] for key in payloads]
            replies = source.connection.call_each([["CLIENT", "UNPAUSE"], ["MULTI"], *deletions, ["EXEC"]])
            if isinstance(replies[-1], list) and not any(isinstance(each, ErrorReply) for each in replies):
                return
            if not isinstance(replies[-1], list):
                self.withdraw(payloads)
            for reply in replies:
                if isinstance(reply, ErrorReply) and reply.code() not in (b"ASK", b"TRYAGAIN", b"EXECABORT"):
                    raise Refused(source.address, reply)
        raise DataError(f"{text_of(keys[0])} or a key beside it keeps changing while it is converted")

    @contextmanager
    def source_paused(self) -> Iterator[None]:
        """Pause writes to the source, and renew the pause during the block, for as long as a MIGRATE may take.

        A client that deleted a key at the source would be redirected to its copy, and find the key again.
        """
        connection, is_over = self.source.connection, runtime.new_event()
        deadline_s = runtime.monotonic() + self.timeout_ms / 1000

        def renew() -> None:
            while (
                not is_over.wait(CONVERSION_PAUSE_MS / 1000 / RENEWALS) and runtime.monotonic() < deadline_s
            ):
                # If the pause ends, the caller's WATCH notices every write.
                with (
                    suppress(Unreachable, Refused),
                    Connection(connection.address, connection.access) as other,
                ):
                    other.call("CLIENT", "PAUSE", CONVERSION_PAUSE_MS, "WRITE")

        connection.call("CLIENT", "PAUSE", CONVERSION_PAUSE_MS, "WRITE")
        thread = runtime.new_thread(target=renew, name="pause", daemon=True)
        thread.start()
        try:
            yield
        finally:
            is_over.set()
            thread.join()

    def withdraw(self, payloads: dict[bytes, object]) -> None:
        """Delete the copies of keys whose move has failed, or they would outlive a deletion at the source.

        `payloads` are the values that were copied. Once a key has left the source, clients may write it at the target.
        """
        from gossamer.ops.data.digest import same_payload

        target = self.target.connection
        for key, copied in payloads.items():
            call_on_local_key(target, "WATCH", key)
            found = call_on_local_key(target, "DUMP", key)
            if isinstance(found, bytes) and isinstance(copied, bytes):
                if call_on_local_key(self.source.connection, "EXISTS", key) or same_payload(copied, found):
                    if target.call_each([["ASKING"], ["MULTI"], ["DEL", key], ["EXEC"]])[-1] == [1]:
                        continue
                self.session.print_error(
                    f"warning: {key_text(key)} was not moved in one step, and stays at {self.target}; check its value"
                )
            target.call("UNWATCH")

    def copies(self, key: bytes) -> tuple[bytes, bytes] | None:
        """The DUMP payloads at the source and at the target, if both have the key."""
        theirs = call_on_local_key(self.target.connection, "DUMP", key)
        ours = call_on_local_key(self.source.connection, "DUMP", key) if theirs else None
        return (ours, theirs) if isinstance(ours, bytes) and isinstance(theirs, bytes) else None

    def keep_other_copies(self, slot: int, keys: Sequence[bytes]) -> None:
        """Before copies at the target are replaced, write those that differ to a file, or raise Stop."""
        from gossamer.ops.data.digest import same_payload

        doubled = {key: copies for key in keys if (copies := self.copies(key))}
        self.duplicates += len(doubled)
        differing = [key for key, copies in doubled.items() if not same_payload(*copies)]
        if differing and not self.source_wins:
            names = ", ".join(map(text_of, differing[:5]))
            raise Stop(
                f"\n*** Target key exists\n*** {number_of(len(differing), 'key')} of slot {slot} "
                f"{'is' if len(differing) == 1 else 'are'} at {self.source} and at "
                f"{self.target} with different values: {names}\n*** With --cluster-replace those of {self.source} win."
            )
        for key in differing:
            self.conflicts.add(slot)
            keep(self.session, slot, self.target, key, doubled[key][1])

    def return_to_owner(self, slot: int) -> None:
        """Move the source's keys to the target, which already owns the slot, and close the slot.

        If both nodes have a key, the target's copy wins.
        """
        stray, owner = self.source, self.target
        owner.cluster("SETSLOT", slot, "STABLE")  # else it redirects requests for missing keys
        stray.cluster("SETSLOT", slot, "IMPORTING", owner.node_id)  # else it refuses requests for the slot
        for database in stray.databases():
            with stray.selected(database), owner.selected(database):
                while keys := stray.keys_in_slot(slot, BATCH_KEYS_MAX):
                    if not self.migrate(keys, replaces=False):
                        for key in keys:
                            self.return_key(slot, key)
        stray.cluster("SETSLOT", slot, "STABLE")

    def drop_outdated(self, slot: int) -> None:
        """Delete the source's old copies of a slot that the target serves. They are written to a file first."""
        holder = self.source
        holder.cluster(
            "SETSLOT", slot, "IMPORTING", self.target.node_id
        )  # else it refuses requests for the slot
        for database in holder.databases():
            with holder.selected(database):
                while keys := holder.keys_in_slot(slot, CONVERTED_AT_ONCE):
                    dumps = {key: call_on_local_key(holder.connection, "DUMP", key) for key in keys}
                    path = write_kept(
                        self.session, slot, holder, {k: v for k, v in dumps.items() if isinstance(v, bytes)}
                    )
                    for key in keys:
                        call_on_local_key(holder.connection, "DEL", key)
                    self.session.print_line(
                        f"*** {number_of(len(keys), 'old copy', 'old copies')} at {holder} "
                        f"{'is' if len(keys) == 1 else 'are'} deleted, and kept in {path}"
                    )
        holder.cluster("SETSLOT", slot, "STABLE")

    def return_key(self, slot: int, key: bytes) -> None:
        from gossamer.ops.data.digest import same_payload
        from gossamer.ops.data.key_copy import copy_keys

        stray = self.source
        copies = self.copies(key)
        if copies is not None and not same_payload(*copies):
            keep(self.session, slot, stray, key, copies[0])
        elif copies is None and call_on_local_key(stray.connection, "EXISTS", key):
            copy_keys(stray.connection, self.target.connection, stray.database, [key], False)
        call_on_local_key(stray.connection, "DEL", key)


def is_transient(error: Refused) -> bool:
    return any(part in error.text for part in TRANSIENT)


def call_on_local_key(connection: Connection, command: str, key: bytes) -> object:
    """Run a command on this node's own copy of a key of an open slot. None if the key has left the node."""
    reply = connection.call_each([["ASKING"], [command, key]])[1]
    if not isinstance(reply, ErrorReply):
        return reply
    if reply.code() != b"ASK":
        raise Refused(connection.address, reply)
    return None


def keep(session: Session, slot: int, member: Member, key: bytes, payload: bytes) -> None:
    path = write_kept(session, slot, member, {key: payload})
    session.print_line(f"*** {text_of(key)} had another value at {member}; that one is kept in {path}")


def write_kept(session: Session, slot: int, member: Member, payloads: dict[bytes, bytes]) -> Path:
    """Append DUMP payloads to the kept-keys file before their keys are replaced or deleted.

    Raises Stop if that fails, so that no value is lost.
    """
    given = session.options.journal
    path = journal_directory("" if given == "none" else given) / KEPT_FILE
    entries = [
        {
            "time": runtime.local_time_text(),
            "node": str(member),
            "slot": slot,
            "db": member.database,
            "key": text_of(key).encode("utf-8", "backslashreplace").decode(),
            "key-base64": base64.b64encode(key).decode(),
            "dump-base64": base64.b64encode(payload).decode(),
        }
        for key, payload in payloads.items()
    ]
    check_change(f"write {path}")
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch(0o600)
        with path.open("a", encoding="utf-8") as file:
            file.writelines(json.dumps(entry) + "\n" for entry in entries)
            file.flush()
            sync_file(file.fileno())
    except OSError as error:
        raise Stop(
            f"[ERR] A second copy of {text_of(min(payloads, default=b''))} cannot be kept in {path}: {error.strerror}"
        ) from None
    return path
