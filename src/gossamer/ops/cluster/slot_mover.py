"""Moves slots with their keys from node to node.

Owns the pace and the order of the steps: whenever a run is killed, every key is at exactly one primary. Must
not know how the slots were chosen.

Several slots are moved together. The target is set to import them, and the source to migrate them. Then the
keys move, slot by slot. Finally the target becomes the owner, and the source and the other nodes are told.
During the move, the source answers for the keys that it still has, so clients know the source's copy. If the
target has another copy (a MIGRATE whose reply was lost, an earlier accident), the target's copy is replaced;
if it differs, it is first written to a file. If both nodes can move slots atomically (Valkey 9), they do that
themselves.
"""

from __future__ import annotations

import base64
import json
import sys
import time
from collections.abc import Sequence
from typing import Final

from gossamer.ops.cluster.plan import Move, journal_directory, refusal
from gossamer.ops.cluster.session import Session, Stop
from gossamer.ops.cluster.view import ClusterView, Member, ranges_of, wait_for
from gossamer.ops.common.client import Connection, Refused, Reply, Unreachable, Word, pairs, text_of
from gossamer.ops.common.progress import duration_text
from gossamer.ops.common.targets import Access
from gossamer.resp.reply_reader import ErrorReply

BATCH_S: Final = 0.02  # how long one MIGRATE may block its server at full speed
BATCH_KEYS_MAX: Final = 1000
BATCH_KEYS_MIN: Final = 10  # at full speed, however busy the machine is
SLOTS_AT_ONCE: Final = 32
SLOTS_AT_ONCE_GENTLY: Final = 512  # every change of slots makes a node wait for its disk
REST_MAX_S: Final = 0.1
TELL_EACH_S: Final = 5.0
ATOMIC_POLL_S: Final = 0.02
AGREE_TIMEOUT_S: Final = 15.0
KEPT_FILE: Final = "kept-keys.jsonl"


class Pace:
    """Chooses how many keys to move at once, from the time that the last batch took."""

    def __init__(self, fixed_keys: int, max_latency_ms: float) -> None:
        self.is_fixed = fixed_keys > 0
        self.rests = max_latency_ms > 0
        self.bound_s = max_latency_ms / 2000 if self.rests else BATCH_S
        self.least = 1 if self.rests else BATCH_KEYS_MIN
        self.keys = fixed_keys or self.least

    def note(self, keys: int, took_s: float) -> None:
        """Adapt to a batch that has been moved, and rest if a latency limit is set."""
        if not self.is_fixed:
            if took_s > self.bound_s:
                self.keys = max(self.least, int(keys * self.bound_s / took_s * 0.8))
            elif keys >= self.keys and took_s < self.bound_s / 2:
                self.keys = min(self.keys * 2, BATCH_KEYS_MAX)
        if self.rests:
            time.sleep(min(took_s, REST_MAX_S))  # clients get as much time as the keys took


class Mover:
    """Carries out moves. `style` of the output: "lines" as for reshard, "marks" as for rebalance, or ""."""

    def __init__(self, session: Session, view: ClusterView, style: str = "") -> None:
        self.session = session
        self.view = view
        self.style = style
        self.pace = Pace(session.options.pipeline, session.options.max_latency_ms)
        self.source_wins = session.options.replace  # whether differing copies at the target are replaced
        self.begun_s = self.told_s = time.monotonic()
        self.atomic: dict[str, bool] = {}

    def carry_out(self, moves: Sequence[Move]) -> None:
        """Make all moves, and finish those that an earlier run began. Raises Stop if one fails."""
        self.begun_s = self.told_s = time.monotonic()
        index = 0
        try:
            while index < len(moves):
                source, target = self.ends(moves[index])
                batch = run_of_pair(moves, index)
                if self.is_atomic(source) and self.is_atomic(target):
                    self.move_atomically(batch, source, target)
                else:
                    batch = batch[: SLOTS_AT_ONCE_GENTLY if self.pace.rests else SLOTS_AT_ONCE]
                    self.move_batch([move.slot for move in batch], source, target)
                index += len(batch)
                self.tell_progress(index, len(moves))
            wait_for(self.view.settled, AGREE_TIMEOUT_S)
        except (Refused, Unreachable) as error:
            again = "; the same command, given again, goes on from here"
            raise Stop(f"\n[ERR] {error}{again}") from None

    def ends(self, move: Move) -> tuple[Member, Member]:
        source, target = self.view.find(move.source), self.view.find(move.target)
        if source is None or target is None:
            absent = move.target if target is None else move.source
            raise Stop(f"[ERR] Node {absent} does not answer; slot {move.slot} stays where it is.")
        return source, target

    def move_batch(self, slots: Sequence[int], source: Member, target: Member) -> None:
        """Take all steps for some slots, and finish what an earlier run began.

        Each node is told about all these slots at once: for every message it writes its configuration to
        disk, and blocks meanwhile.
        """
        at_source, at_target, opened = source.slots(), target.slots(), self.view.open_slots()
        half_done = [slot for slot in slots if slot in at_target and (slot in at_source or slot in opened)]
        ready = [slot for slot in slots if slot in at_source and slot not in at_target]
        for slot in slots:
            if slot not in at_source and slot not in at_target:
                self.session.say(f"*** Slot {slot} is not at {source} any more; it is left alone.")
        demand(target, [("SETSLOT", slot, "IMPORTING", source.node_id) for slot in ready])
        demand(source, [("SETSLOT", slot, "MIGRATING", target.node_id) for slot in ready])
        for slot in ready:
            self.tell(slot, source, target)
            # If both nodes had the slot open before, the target's copies come from that move.
            was_open = slot in source.me.migrating and slot in target.me.importing
            self.source_wins = self.session.options.replace or was_open
            self.move_keys(slot, source, target)
            self.end_tell()
        self.settle([*half_done, *ready], source, target)

    def settle(self, slots: Sequence[int], source: Member, target: Member) -> None:
        """Make the target the owner. Tell it first: only it can claim the slots with a new config epoch."""
        told = [("SETSLOT", slot, "NODE", target.node_id) for slot in slots]
        demand(target, told)
        others = [member for member in self.view.primaries() if member is not source and member is not target]
        for member in [source, *others]:
            demand(member, told, but="only with")  # a node that loses its last slot becomes a replica at once

    # -- the keys -------------------------------------------------------------------------------------------

    def move_keys(self, slot: int, source: Member, target: Member) -> None:
        """Move all keys of a slot that is open at the source."""
        keys = source.cluster("GETKEYSINSLOT", slot, self.pace.keys)
        while isinstance(keys, list) and keys:
            begun_s = time.monotonic()
            count = len(keys)
            keys = self.migrate(slot, source, target, keys)
            self.pace.note(count, time.monotonic() - begun_s)
            if self.style == "lines":
                self.session.put(".")

    def migrate(self, slot: int, source: Member, target: Member, keys: list[bytes]) -> Reply:
        """Move some keys. Returns the next keys of the slot at the source."""
        rest = ("CLUSTER", "GETKEYSINSLOT", slot, self.pace.keys)
        try:
            return self.send_keys(source, target, keys, False, rest)
        except Refused as error:
            if "BUSYKEY" not in refusal(error):
                raise
            self.keep_other_copies(slot, source, target, keys)
            return self.send_keys(source, target, keys, True, rest)

    def send_keys(
        self,
        source: Member,
        target: Member,
        keys: Sequence[bytes],
        replaces: bool,
        then: Sequence[Word] = ("PING",),
    ) -> Reply:
        """Send MIGRATE together with another request, and return the reply to the other one."""
        place = next(
            (node.address for node in source.known if node.node_id == target.node_id), target.address
        )
        options = self.session.options
        words = migrate_words(place.host, place.port, options.timeout_ms, options.access, replaces)
        source.connection.set_timeout(options.timeout_ms / 1000 * 2 + 5)
        done, answer = source.connection.call_each([[*words, "KEYS", *keys], then])
        for reply in (done, answer):
            if isinstance(reply, ErrorReply):
                raise Refused(source.address, reply)
        return answer

    def keep_other_copies(self, slot: int, source: Member, target: Member, keys: Sequence[bytes]) -> None:
        """Before copies at the target are replaced, write those that differ to a file, or raise Stop."""
        differing = []
        for key in keys:
            ours = source.connection.call("DUMP", key)
            theirs = asking(target.connection, "DUMP", key)
            if isinstance(theirs, bytes) and isinstance(ours, bytes) and ours[:-10] != theirs[:-10]:
                differing.append((key, theirs))
        if differing and not self.source_wins:
            names = ", ".join(text_of(key) for key, _ in differing[:5])
            raise Stop(
                f"\n*** Target key exists\n*** {len(differing)} key(s) of slot {slot} are at {source} and at {target} "
                f"with different values: {names}\n*** With --cluster-replace those of {source} win."
            )
        for key, payload in differing:
            keep(self.session, slot, target, key, payload)

    # -- whole slots at once --------------------------------------------------------------------------------

    def is_atomic(self, member: Member) -> bool:
        """Whether a node can move whole slots by itself."""
        options = self.session.options
        if not options.atomic or options.pipeline:
            return False
        if member.node_id not in self.atomic:
            reply = member.connection.call_each([["COMMAND", "INFO", "cluster|migrateslots"]])[0]
            self.atomic[member.node_id] = (
                isinstance(reply, list) and bool(reply) and isinstance(reply[0], list)
            )
        return self.atomic[member.node_id]

    def move_atomically(self, moves: Sequence[Move], source: Member, target: Member) -> None:
        """Let the servers move the slots themselves, and wait for the end."""
        wait_for(lambda: not running_migrations(source), float("inf"))  # begun by an earlier run
        source.read()
        slots = [move.slot for move in moves if move.slot in source.slots()]
        if not slots:
            return
        begun = [slot for slot in slots if slot in source.me.migrating or slot in target.me.importing]
        if begun:
            self.move_batch(begun, source, target)
        slots = [slot for slot in slots if slot not in begun]
        if not slots:
            return
        words: list[Word] = ["MIGRATESLOTS", "SLOTSRANGE"]
        for first, last in ranges_of(slots):
            words += [first, last]
        source.cluster(*words, "NODE", target.node_id)
        while running_migrations(source):
            time.sleep(ATOMIC_POLL_S)
        last_one = pairs(migrations(source)[0])
        if text_of(last_one["state"]) != "success":
            raise Stop(f"[ERR] {source} did not move its slots: {text_of(last_one['message'])}")
        for slot in slots:
            self.tell(slot, source, target)
            self.end_tell()

    # -- telling --------------------------------------------------------------------------------------------

    def tell(self, slot: int, source: Member, target: Member) -> None:
        if self.style == "lines":
            self.session.put(f"Moving slot {slot} from {source} to {target}: ")

    def end_tell(self) -> None:
        if self.style == "lines":
            self.session.say()
        elif self.style == "marks":
            self.session.put("#")

    def tell_progress(self, done: int, total: int) -> None:
        """Print the progress now and then, if a person is watching the terminal."""
        now_s = time.monotonic()
        if now_s - self.told_s >= TELL_EACH_S and sys.stderr.isatty():
            self.told_s = now_s
            left_s = (now_s - self.begun_s) / done * (total - done)
            self.session.complain(f"{done} of {total} slots, {duration_text(left_s)} left")


def demand(member: Member, requests: Sequence[Sequence[Word]], but: str = "") -> None:
    """Send several CLUSTER commands together. Raises the first refusal that does not contain `but`."""
    replies = member.connection.call_each([["CLUSTER", *words] for words in requests])
    for reply in replies:
        if isinstance(reply, ErrorReply) and not (but and but.encode() in reply.message):
            raise Refused(member.address, reply)


def run_of_pair(moves: Sequence[Move], begin: int) -> list[Move]:
    """The moves from `begin` on that have the same source and target."""
    end = begin
    while end < len(moves) and (moves[end].source, moves[end].target) == (
        moves[begin].source,
        moves[begin].target,
    ):
        end += 1
    return list(moves[begin:end])


def migrations(source: Member) -> list[object]:
    reply = source.cluster("GETSLOTMIGRATIONS")
    return reply if isinstance(reply, list) else []


def running_migrations(source: Member) -> list[object]:
    return [
        m for m in migrations(source) if text_of(pairs(m)["state"]) not in ("success", "failed", "cancelled")
    ]


def migrate_words(
    host: str, port: int, timeout_ms: int, access: Access, replaces: bool, copies: bool = False
) -> list[Word]:
    """The words of a MIGRATE, without the keys."""
    words: list[Word] = ["MIGRATE", host, port, "", 0, timeout_ms]
    if copies:
        words.append("COPY")
    if replaces:
        words.append("REPLACE")
    if access.user:
        words += ["AUTH2", access.user, access.password]
    elif access.password:
        words += ["AUTH", access.password]
    return words


def asking(connection: Connection, *words: Word) -> object:
    """The reply of a node that is importing the slot: such a node needs ASKING first."""
    reply = connection.call_each([["ASKING"], words])[1]
    if isinstance(reply, ErrorReply):
        raise Refused(connection.address, reply)
    return reply


def keep(session: Session, slot: int, member: Member, key: bytes, payload: bytes) -> None:
    """Write a copy to a file, for RESTORE, before it is replaced. Raises Stop on failure: no key is lost."""
    given = session.options.journal
    path = journal_directory("" if given == "none" else given) / KEPT_FILE
    entry = {
        "time": time.strftime("%Y-%m-%d %H:%M:%S"),
        "node": str(member),
        "slot": slot,
        "key": text_of(key).encode("utf-8", "backslashreplace").decode(),
        "key-base64": base64.b64encode(key).decode(),
        "dump-base64": base64.b64encode(payload).decode(),
    }
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.open("a", encoding="utf-8") as file:
            file.write(json.dumps(entry) + "\n")
    except OSError as error:
        raise Stop(
            f"[ERR] A second copy of {text_of(key)} cannot be kept in {path}: {error.strerror}"
        ) from None
    session.say(f"*** {text_of(key)} had another value at {member}; that one is kept in {path}")
