"""Parses a monitored server's INFO into its Instance, discovering replicas and detecting reboots.

roles.py decides what a role means and what is done about it.

    role:master                                   role:slave
    slave0:ip=10.0.0.2,port=6379,state=online,..  master_host:10.0.0.1    master_port:6379
    run_id:<40 hexadecimal digits>                master_link_status:up   slave_repl_offset:1234 ...
"""

from __future__ import annotations

from typing import Final

from gossamer.base.event_log import LOG_NOTICE, LOG_VERBOSE
from gossamer.base.info import info_fields, is_numbered, number_in
from gossamer.base.numbers import leading_integer
from gossamer.sentinel import data_sets
from gossamer.sentinel.adding import (
    InstanceError,
    add_replica,
    resolve_address,
)
from gossamer.sentinel.core import SentinelCore
from gossamer.sentinel.instances import (
    MAX_REPLICAS,
    PRIMARY,
    PRIMARY_REBOOT,
    ROLE_PRIMARY,
    ROLE_REPLICA,
    Instance,
)

RUN_ID_BYTES: Final = 40


def refresh(core: SentinelCore, instance: Instance, info: bytes) -> bytes:
    """Read an INFO; return the role that it reports, or the known role if it reports none."""
    instance.info = info
    fields = info_fields(info.decode("latin-1"))
    role = word_in(fields, "role")
    data_sets.read_info(core, instance, fields)
    apply_run_id(core, instance, word_in(fields, "run_id"))
    instance.primary_link_down_ms = leading_integer(word_in(fields, "master_link_down_since_seconds")) * 1000
    if role == ROLE_REPLICA:
        apply_replica_fields(core, instance, fields)
    elif instance.flags & PRIMARY:
        for name in fields:
            if is_numbered(name, "slave"):
                apply_replica_of_primary(core, instance, word_in(fields, name))
    instance.info_refreshed_ms = core.now_ms
    if role not in (ROLE_PRIMARY, ROLE_REPLICA):
        return instance.role_reported
    if role == ROLE_REPLICA:
        instance.is_deposed = False
    record_role(core, instance, role)
    return role


def word_in(fields: dict[str, str], name: str) -> bytes:
    return fields.get(name, "").encode("latin-1")


def record_role(core: SentinelCore, instance: Instance, role: bytes) -> None:
    if role == instance.role_reported:
        return
    instance.role_reported = role
    instance.role_reported_ms = core.now_ms
    if role == ROLE_REPLICA:
        instance.replica_configuration_changed_ms = core.now_ms
    expected = bool(instance.flags & PRIMARY) == (role == ROLE_PRIMARY)
    kind = b"+role-change" if expected else b"-role-change"
    core.event(LOG_VERBOSE, kind, instance, b" new reported role is " + role)


def apply_run_id(core: SentinelCore, instance: Instance, run_id: bytes) -> None:
    run_id = run_id[:RUN_ID_BYTES]
    if len(run_id) < RUN_ID_BYTES or run_id == instance.run_id:
        return
    if instance.run_id:
        core.event(LOG_NOTICE, b"+reboot", instance)
        if instance.flags & PRIMARY and instance.primary_reboot_down_after_ms:
            instance.flags |= PRIMARY_REBOOT
            instance.primary_reboot_since_ms = core.now_ms
    instance.run_id = run_id


def apply_replica_fields(core: SentinelCore, instance: Instance, fields: dict[str, str]) -> None:
    """Apply the fields that only a replica reports. A missing field keeps its last value."""
    host = word_in(fields, "master_host") or instance.replica_primary_host
    port = number_in(fields, "master_port", instance.replica_primary_port)
    if host.lower() != instance.replica_primary_host.lower() or port != instance.replica_primary_port:
        instance.replica_primary_host, instance.replica_primary_port = host, port
        instance.replica_configuration_changed_ms = core.now_ms
    if "master_link_status" in fields:
        instance.replica_primary_link_up = fields["master_link_status"].lower() == "up"
    instance.replica_priority = number_in(fields, "slave_priority", instance.replica_priority)
    if "slave_repl_offset" in fields:
        instance.replica_offset = number_in(fields, "slave_repl_offset", -1)
    instance.replica_announced = number_in(fields, "replica_announced", instance.replica_announced) != 0


def apply_replica_of_primary(core: SentinelCore, primary: Instance, value: bytes) -> None:
    """Add the replica from an INFO line: `slave0:ip=..,port=..`, or `slave0:<ip>,<port>,<state>` before Redis 2.8."""
    parts = value.split(b",")
    named = dict(part.split(b"=", 1) for part in parts if b"=" in part)
    if b"ip" in named and b"port" in named:
        host, port = named[b"ip"], leading_integer(named[b"port"])
    elif not named and len(parts) >= 2:
        host, port = parts[0], leading_integer(parts[1])
    else:
        return
    if not host or not 0 < port <= 65535 or is_known(primary, host, port):
        return
    if len(primary.replicas) >= MAX_REPLICAS or not core.allows(host, port):
        return
    try:
        address = resolve_address(core.state, core.backend, host, port, True)
        if any(each.address.same_as(address) for each in primary.replicas.values()):
            return  # it is known under another name
        replica = add_replica(core.state, core.backend, primary, host, port, core.now_ms)
    except InstanceError:
        return
    core.event(LOG_NOTICE, b"+slave", replica)
    core.has_unsaved_changes = True


def is_known(primary: Instance, host: bytes, port: int) -> bool:
    """Whether a replica is known under exactly this host and port."""
    if b"%s:%d" % (host, port) in primary.replicas:
        return True
    return any(
        each.address.port == port and host in (each.address.ip, each.address.hostname)
        for each in primary.replicas.values()
    )
