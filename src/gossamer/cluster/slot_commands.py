"""The subcommands of CLUSTER that assign, release and move slots, and show the keys of a slot."""

from __future__ import annotations

from typing import Final

from mypy_extensions import i64

from gossamer.base.crc16 import SLOT_COUNT, key_slot
from gossamer.base.errors import CommandError
from gossamer.base.event_log import LOG_WARNING
from gossamer.base.numbers import is_int64, to_int64
from gossamer.cluster import epochs, imported, roles
from gossamer.cluster.core import Core
from gossamer.cluster.nodes import Node, with_bit
from gossamer.cluster.routing import Router
from gossamer.cluster.wire import NO_SLOTS, slots_of
from gossamer.commands.arguments import integer_argument
from gossamer.commands.timeouts import parse_integer_timeout_ms
from gossamer.engine.engine import Caller
from gossamer.resp.errors import SYNTAX, wrong_shape

IMPORTING: Final = b"ERR Slot import in progress."
BAD_SLOT: Final = b"ERR Invalid or out of range slot"
BAD_SETSLOT: Final = b"ERR Invalid CLUSTER SETSLOT action or number of arguments. Try CLUSTER HELP"

REPLICAS_TIMEOUT_MS: Final = 2000
VERSION_THAT_FOLLOWS: Final = 8  # the first Valkey version whose replicas apply SETSLOT


def router_of(client: Caller) -> Router:
    """This server's router. Raises CommandError if cluster mode is off."""
    router = client.engine.backends.cluster
    if not isinstance(router, Router):
        raise CommandError(b"ERR This instance has cluster support disabled")
    return router


def core_of(client: Caller) -> Core:
    return router_of(client).core


def slot_argument(text: bytes) -> i64:
    if not is_int64(text) or not 0 <= to_int64(text) < SLOT_COUNT:
        raise CommandError(BAD_SLOT)
    return to_int64(text)


# -- adding and deleting slots ------------------------------------------------------------------------------


def checked(core: Core, slots: list[int], taking: bool) -> list[int]:
    """Return the slots if all can be added or, with `taking`, deleted. Raises CommandError otherwise."""
    seen: set[int] = set()
    for slot in slots:
        is_free: bool = core.state.owners[slot] is None
        if taking and is_free:
            raise CommandError(b"ERR Slot %d is already unassigned" % slot)
        if not taking and not is_free:
            raise CommandError(b"ERR Slot %d is already busy" % slot)
        if slot in seen:
            raise CommandError(b"ERR Slot %d specified multiple times" % slot)
        seen.add(slot)
    return slots


def check_may_assign(core: Core) -> None:
    if not core.group.may_assign_slots():
        raise CommandError(b"CLUSTERDOWN No quorum: only the elected primary of a shard can change its slots")


def assign(core: Core, slots: list[int]) -> None:
    check_may_assign(core)
    core.state.reclaimable.difference_update(slots)
    for slot in slots:
        core.state.importing.pop(slot, None)
    core.state.assign_slots(core.state.myself, slots, b"")
    core.changed()


def release(core: Core, slots: list[int]) -> None:
    if any([core.state.myself.owns(slot) for slot in slots]):
        check_may_assign(core)
    core.state.reclaimable.difference_update(slots)
    for slot in slots:
        core.state.importing.pop(slot, None)
        core.state.set_owner(slot, None)
    core.changed()
    core.backend.slots_changed(slots)


def single_slots(argv: list[bytes]) -> list[int]:
    return [int(slot_argument(word)) for word in argv[2:]]


def ranged_slots(argv: list[bytes]) -> list[int]:
    """Expand pairs of first and last slot."""
    slots: list[int] = []
    for index in range(2, len(argv), 2):
        first: i64 = slot_argument(argv[index])
        last: i64 = slot_argument(argv[index + 1])
        if first > last:
            text = b"ERR start slot number %d is greater than end slot number %d"
            raise CommandError(text % (first, last))
        slots.extend(range(int(first), int(last) + 1))
    return slots


def addslots(client: Caller, argv: list[bytes]) -> None:
    core = core_of(client)
    assign(core, checked(core, single_slots(argv), False))
    client.reply.ok()


def delslots(client: Caller, argv: list[bytes]) -> None:
    core = core_of(client)
    release(core, checked(core, single_slots(argv), True))
    client.reply.ok()


def check_pairs(argv: list[bytes], name: bytes) -> None:
    if len(argv) % 2:
        raise CommandError(b"ERR wrong number of arguments for 'cluster|" + name + b"' command")


def addslotsrange(client: Caller, argv: list[bytes]) -> None:
    check_pairs(argv, b"addslotsrange")
    core = core_of(client)
    assign(core, checked(core, ranged_slots(argv), False))
    client.reply.ok()


def delslotsrange(client: Caller, argv: list[bytes]) -> None:
    check_pairs(argv, b"delslotsrange")
    core = core_of(client)
    release(core, checked(core, ranged_slots(argv), True))
    client.reply.ok()


def flushslots(client: Caller, argv: list[bytes]) -> None:
    core = core_of(client)
    if client.keyspace.size():
        raise CommandError(b"ERR DB must be empty to perform CLUSTER FLUSHSLOTS.")
    release(core, slots_of(core.state.myself.slots))
    client.reply.ok()


# -- the keys of a slot -------------------------------------------------------------------------------------


def keyslot(client: Caller, argv: list[bytes]) -> None:
    if not client.limits.compat.standalone_keyslot:
        core_of(client)
    client.reply.integer(key_slot(argv[2]))


def countkeysinslot(client: Caller, argv: list[bytes]) -> None:
    core_of(client)
    slot: i64 = integer_argument(argv[2])
    if not 0 <= slot < SLOT_COUNT:
        raise CommandError(b"ERR Invalid slot")
    client.reply.integer(client.db.count_in_slot(slot))


def getkeysinslot(client: Caller, argv: list[bytes]) -> None:
    core_of(client)
    slot: i64 = integer_argument(argv[2])
    most: i64 = integer_argument(argv[3])
    if not 0 <= slot < SLOT_COUNT or most < 0:
        raise CommandError(b"ERR Invalid slot or number of keys")
    client.reply.bulk_array(client.db.keys_in_slot(slot, most))


def flushslot(client: Caller, argv: list[bytes]) -> None:
    """FLUSHSLOT slot [SYNC | ASYNC]"""
    core_of(client)
    if len(argv) > 4:
        raise CommandError(wrong_shape(argv[1], b"CLUSTER"))
    slot: i64 = slot_argument(argv[2])
    if len(argv) == 4 and argv[3].lower() not in (b"sync", b"async"):
        raise CommandError(SYNTAX)
    delete_slots(client, [int(slot)])


def delete_slots(client: Caller, slots: list[int]) -> None:
    """Delete the slots' keys in all databases. They are propagated one by one, which every replica can apply."""
    jobs = router_of(client).slot_jobs
    if not client.state.is_replaying() and any([jobs.is_moving(slot, True) for slot in slots]):
        raise CommandError(IMPORTING)
    client.keyspace.delete_slots(slots)
    client.propagate_nothing()
    client.reply.ok()


# -- moving -------------------------------------------------------------------------------------------------


def primary_argument(core: Core, node_id: bytes, unknown: bytes) -> Node:
    """A node that can own slots. Raises CommandError."""
    node = core.state.nodes.get(node_id)
    if node is None:
        raise CommandError(unknown + node_id)
    if node.is_replica():
        raise CommandError(b"ERR Target node is not a master")
    return node


def setslot(client: Caller, argv: list[bytes]) -> None:
    """SETSLOT slot IMPORTING id | MIGRATING id | STABLE | NODE id [TIMEOUT ms]; TIMEOUT only when emulating Valkey.

    As in Valkey, the command is replicated before it is applied, so that a promoted replica can continue the migration.
    """
    core = core_of(client)
    state = core.state
    obeys: bool = client.is_replay_source  # the command comes from this replica's primary
    if state.myself.is_replica() and not obeys:
        raise CommandError(b"ERR Please use SETSLOT only with masters.")
    slot: i64 = slot_argument(argv[2])
    action = argv[3].lower()
    target: Node | None = None
    words: i64 = 4 if action == b"stable" else 5
    takes_options: bool = client.limits.compat.replicates_setslot or obeys
    if len(argv) < words or (len(argv) > words and not takes_options):
        raise CommandError(BAD_SETSLOT)
    if not obeys:
        check_may_assign(core)
        check_no_job(client, slot)
    if action == b"migrating":
        if state.owners[slot] is not state.myself and not obeys:
            raise CommandError(b"ERR I'm not the owner of hash slot %d" % slot)
        target = primary_argument(core, argv[4], b"ERR I don't know about node ")
    elif action == b"importing":
        if state.owners[slot] is state.myself and not obeys:
            raise CommandError(b"ERR I'm already the owner of hash slot %d" % slot)
        target = primary_argument(core, argv[4], b"ERR I don't know about node ")
    elif action == b"node":
        target = primary_argument(core, argv[4], b"ERR Unknown node ")
        check_empty(core, slot, target)
    elif action != b"stable":
        raise CommandError(BAD_SETSLOT)
    timeout_ms: i64 = timeout_option(client, argv, words)
    if not obeys and (action == b"importing" or target is state.myself or state.myself.owns(slot)):
        check_data_is_current(core)
    moving_to = state.migrating.get(slot)
    if moving_to is not None and target is not moving_to and state.myself.owns(slot) and not obeys:
        if action != b"node" or target is state.myself:
            core.group.cancel_move(slot, moving_to)
    if client.limits.compat.replicates_setslot and not obeys:
        acknowledgements = client.engine.acknowledgements
        is_replicated: bool = acknowledgements.was_replicated(client)
        replicas: i64 = client.engine.backends.replication.count_slot_aware_replicas(VERSION_THAT_FOLLOWS)
        if replicas >= 0 and not is_replicated:
            if replicas and not client.deny_blocking:
                acknowledgements.replicate_first(client, argv, replicas, timeout_ms)
                return
            client.engine.effects.add_message(client.db.index, argv)  # no replicas, or no way to wait
    set_slot(core, slot, action, target)
    client.reply.ok()


def check_data_is_current(core: Core) -> None:
    """Check that no replica may yet replace this node's data set, before a slot moves. Raises CommandError.

    A source would give away slots without their keys, and a target would lose the keys that it imports.
    """
    if not core.backend.confirm_data():
        raise CommandError(b"TRYAGAIN This node has restarted, and a replica may have more data")


def check_no_job(client: Caller, slot: i64) -> None:
    """Check that no atomic migration moves the slot: it would delete what MIGRATE sent. Raises CommandError."""
    jobs = router_of(client).slot_jobs
    if jobs.is_moving(int(slot), True) or jobs.core.state.has_unconfirmed_claim(b""):
        raise CommandError(IMPORTING)
    if jobs.is_moving(int(slot), False):
        raise CommandError(b"ERR Slot export in progress.")


def timeout_option(client: Caller, argv: list[bytes], words: i64) -> i64:
    """How long replicas may take to confirm. Unknown arguments are ignored. Raises CommandError."""
    timeout_ms: i64 = REPLICAS_TIMEOUT_MS
    for index in range(words, len(argv)):
        if argv[index].lower() == b"timeout":
            if index + 1 == len(argv):
                raise CommandError(b"ERR Missing timeout value")
            timeout_ms = parse_integer_timeout_ms(argv[index + 1], client.limits.compat, client.state.now_ms)
    return timeout_ms


def set_slot(core: Core, slot: i64, action: bytes, target: Node | None) -> None:
    """Apply a SETSLOT that the caller has validated."""
    state = core.state
    state.reclaimable.discard(int(slot))
    core.reopened.discard(int(slot))
    if action == b"migrating" or action == b"importing":
        core.forget_replacement()  # the operator keeps this node as a primary
    if target is None:
        state.importing.pop(slot, None)
        state.migrating.pop(slot, None)
    elif action == b"migrating":
        state.migrating[slot] = target
        core.backend.on_slot_migrating(slot)
    elif action == b"importing":
        state.importing[slot] = target
        core.left_slots.discard(slot)
    else:
        give(core, slot, target)
    core.changed()


def check_empty(core: Core, slot: i64, target: Node) -> None:
    """Check that the slot has no keys here if it is assigned to another node. Raises CommandError."""
    myself = core.state.myself
    if core.state.owners[slot] is myself and target is not myself and core.backend.holds_keys(slot):
        text = b"ERR Can't assign hashslot %d to a different node while I still hold keys for this hash slot."
        raise CommandError(text % slot)


def give(core: Core, slot: i64, node: Node) -> None:
    """End a migration: the slot belongs to `node` from now on."""
    state = core.state
    myself = state.myself
    was_ours: bool = state.owners[slot] is state.my_primary()
    holds_keys: bool = core.backend.holds_keys(slot)
    if not holds_keys:
        state.migrating.pop(slot, None)
    if node is state.my_primary() and slot in state.importing:
        imported.record(core, state.importing[slot], slot)
    if node is myself and slot in state.importing:
        if core.group.is_leading() and not myself.owns(slot):
            state.unannounced = with_bit(state.unannounced, slot, True)
        if epochs.bump(core):
            core.log(LOG_WARNING, b"configEpoch updated after importing slot %d" % slot)
    state.set_owner(slot, node)
    if was_ours and node is not state.my_primary():
        core.backend.slots_changed([int(slot)])
        is_idle: bool = myself.is_primary() and myself.slot_count == 0 and not state.handovers
        if is_idle and state.settings.allow_replica_migration and not core.group.exists():
            text = b"Configuration change detected. Reconfiguring myself as a replica of %b"
            core.log(LOG_WARNING, text % node.node_id)
            roles.follow(core, node)
    if node is state.my_primary() and slot in state.importing:
        del state.importing[slot]
        if node is not myself or state.unannounced is not NO_SLOTS:
            return
        core.announcement_due = True
