"""`gossamer failover`: makes another server the primary, without losing a write.

Owns the choice of the new primary and the order of the steps, for each topology. The servers do the failover
themselves (FAILOVER, CLUSTER FAILOVER, SENTINEL FAILOVER). The tool then makes the other replicas follow the
new primary, and each server write its new role to its configuration file. If Sentinels watch the system, they
must do the failover: they would undo one that they did not start.

`to` names the server that will be the primary. With `steps_down`, the server at the target will not be a
primary any more. If this is already true, nothing happens, so the same command can be repeated.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from typing import Final

from gossamer.ops.admin.system_nodes import OpenSystem, Server, find_system, open_system
from gossamer.ops.cluster.rolling import best_replica, hand_over
from gossamer.ops.cluster.session import Session, Stop
from gossamer.ops.cluster.view import wait_for
from gossamer.ops.common.client import Connection, Refused, Unreachable, info_fields, text_of
from gossamer.ops.common.discovery import Node, Shard
from gossamer.ops.common.targets import Address, Target

HELLO_CHANNEL: Final = "__sentinel__:hello"
HELLO_WITHIN_S: Final = 6.0  # Sentinels publish a hello message every 2 s
RETRY_S: Final = 1.0
ATTEMPTS: Final = 5
CATCH_UP_S: Final = 10.0
NOT_YET: Final = ("NOGOODSLAVE", "INPROG")  # after a failover, Sentinels first check the replicas again


@dataclass(frozen=True)
class Wish:
    """What the user requested."""

    to: Address | None = None
    steps_down: bool = False
    force: bool = False  # go on although the old primary does not answer


def run_failover(session: Session, target: Target, wish: Wish) -> int:
    if wish.steps_down and is_replica(session, target):
        session.say(f"[OK] {target.seeds[0]} is a replica: there is nothing to hand over.")
        return 0
    system = find_system(target, session.connect)
    if system.kind == "cluster":
        return in_cluster(session, target, wish)
    if system.kind == "sentinel":
        return by_sentinels(session, replace(target, sentinel_name=system.sentinel_name), wish)
    with open_system(target, session.connect) as opened:
        shard = opened.system.shards[0]
        if shard.primary.role != "primary":
            return without_primary(session, target, opened, wish)
        primary = opened.find(shard.primary.address)
        if primary is None:
            opened.refuse_absent()
            raise Stop(f"[ERR] {shard.primary.address} does not answer.")
        if wish.to == primary.node.address:
            session.say(f"[OK] {primary} is the primary.")
            return 0
        watcher = sentinel_of(session, target, primary)
        if watcher is not None:
            return by_sentinels(session, watcher, wish)
        return by_hand(session, opened, primary, chosen(opened, shard, wish))


def is_replica(session: Session, target: Target) -> bool:
    with session.connect(target.seeds[0], target.access) as connection:
        return info_fields(text_of(connection.call("INFO", "replication"))).get("role") == "slave"


def agreed(session: Session, plan: str) -> bool:
    """Show the plan. Returns whether the user agrees; always False in a dry run."""
    session.say(f">>> {plan}")
    session.document["plan"] = plan
    return not session.options.dry_run and session.agreed("Do it? (type 'yes' to accept): ")


def declined(session: Session) -> int:
    return 0 if session.options.dry_run else 1


# -- a primary and its replicas -----------------------------------------------------------------------------


def offset_of(replica: Server) -> int:
    return int(replica.info("replication").get("slave_repl_offset", 0))


def chosen(opened: OpenSystem, shard: Shard, wish: Wish) -> Server:
    """The named replica; else, of those that may become a primary, the one with most of the stream."""
    if wish.to is not None:
        found = opened.find(wish.to)
        if found is None:
            known = ", ".join(str(node.address) for node in shard.replicas) or "none"
            raise Stop(f"[ERR] {wish.to} is no replica that answers; replicas are: {known}")
        return found
    direct = [s for s in opened.servers if s.node.primary == str(shard.primary.address)]
    able = [s for s in direct if s.info("replication").get("slave_priority") != "0"]
    if not able:
        raise Stop(f"[ERR] {shard.primary.address} has no replica that could take over.")
    return max(able, key=offset_of)


def by_hand(session: Session, opened: OpenSystem, primary: Server, heir: Server) -> int:
    """Let the primary wait until the new one has all data, and then hand over."""
    at = str(primary.node.address)  # replicas of replicas keep their primary
    others = [server for server in opened.servers if server.node.primary == at and server is not heir]
    followers = "".join(f", {other}" for other in others)
    if not agreed(session, f"{heir} takes over from {primary}; its replicas are then {primary}{followers}"):
        return declined(session)
    begun_s = time.monotonic()
    place = heir.node.address
    try:
        timeout_ms = int(session.options.wait_s * 1000)
        primary.call("FAILOVER", "TO", place.host, place.port, "TIMEOUT", timeout_ms)
    except Refused as error:
        if "unknown command" in str(error):
            raise Stop(f"[ERR] {primary} cannot hand over: that needs Redis 6.2 or later.") from None
        raise

    def has_ended() -> bool:
        return primary.info("replication").get("master_failover_state", "no-failover") == "no-failover"

    wait_for(has_ended, session.options.wait_s + RETRY_S)
    if heir.info("replication").get("role") != "master":
        raise Stop(
            f"[ERR] {heir} did not catch up within {session.options.wait_s:.0f} s: nothing has changed."
        )
    session.say(f"[OK] {heir} is the primary, after {time.monotonic() - begun_s:.1f} s.")
    follow(session, heir, [primary, *others])
    for node, _ in opened.absent:
        session.say(f"*** {node.address} does not answer: it still follows {primary}.")
    return 0


def follow(session: Session, heir: Server, others: list[Server]) -> None:
    """Make all others replicas of the new primary. Each server then writes its role to its file."""
    place = heir.node.address
    for other in others:
        other.call("REPLICAOF", place.host, place.port)

    def all_linked() -> bool:
        return all(other.info("replication").get("master_link_status") == "up" for other in others)

    if not wait_for(all_linked, session.options.wait_s):
        raise Stop(f"[ERR] {heir} is the primary, but not all others have reached it: see their logs.")
    for server in [heir, *others]:
        write_down(session, server)
    session.document["primary"] = str(heir)
    if others:
        session.say(f"[OK] {', '.join(map(str, others))} follow{'s' if len(others) == 1 else ''} it.")


def write_down(session: Session, server: Server) -> None:
    """Write the new role to the configuration file, if there is one, so that it survives a restart."""
    try:
        server.call("CONFIG", "REWRITE")
    except Refused as error:
        session.say(f"*** {server} would not know it after a restart: {error.error.message.decode()}")


def without_primary(session: Session, target: Target, opened: OpenSystem, wish: Wish) -> int:
    """Promote a replica without the old primary. Writes that the old one had not sent are lost."""
    name = primary_of(opened.servers[0])
    if not wish.force:
        raise Stop(
            f"[ERR] The primary {name} does not answer: what it had not sent yet is lost. --force promotes a replica."
        )
    orphans = [server for server in opened.servers if primary_of(server) == name]
    for seed in target.seeds:  # a replica does not know the other replicas
        if opened.find(seed) is None:
            with suppress(Unreachable, Refused):
                server = Server(Node(seed, "replica", primary=name), session.connect(seed, target.access))
                opened.servers.append(server)
                if primary_of(server) == name:
                    orphans.append(server)
    heir = opened.find(wish.to) if wish.to else max(orphans, key=offset_of)
    if heir not in orphans:
        raise Stop(f"[ERR] {wish.to} is no replica of {name} that answers.")
    if not agreed(session, f"{heir} becomes the primary without {name}, with what it has"):
        return declined(session)
    heir.call("REPLICAOF", "NO", "ONE")
    session.say(f"[OK] {heir} is the primary. Do not start {name} again as one.")
    follow(session, heir, [server for server in orphans if server is not heir])
    return 0


def primary_of(replica: Server) -> str:
    fields = replica.info("replication")
    return f"{fields.get('master_host')}:{fields.get('master_port')}"


# -- Sentinels ----------------------------------------------------------------------------------------------


def sentinel_of(session: Session, target: Target, primary: Server) -> Target | None:
    """A Sentinel that watches the primary, found by its hello messages; None if none is connected."""
    try:
        if " name=sentinel-" not in text_of(primary.call("CLIENT", "LIST")):
            return None
        with session.connect(primary.node.address, target.access) as listener:
            listener.call("SUBSCRIBE", HELLO_CHANNEL)
            if not listener.has_bytes(HELLO_WITHIN_S):
                return None
            message = listener.receive()
    except Refused:
        return None  # the user has no permission to look
    assert isinstance(message, list)
    host, port, _, _, name = text_of(message[2]).split(",")[:5]
    session.say(f"*** Sentinels watch {primary} as {name}: {host}:{port} is asked.")
    return replace(target, seeds=(Address(host, int(port)),), sentinel_name=name)


def by_sentinels(session: Session, target: Target, wish: Wish) -> int:
    name = target.sentinel_name
    with session.connect(target.seeds[0], target.access) as sentinel:
        before = primary_by(sentinel, name)
        if wish.to == before:
            session.say(f"[OK] {before} is the primary.")
            return 0
        if wish.to is not None:
            raise Stop(f"[ERR] The Sentinels choose the replica: give {wish.to} the lowest replica-priority.")
        if not agreed(session, f"The Sentinels choose a replica of {name} that takes over from {before}"):
            return declined(session)
        begun_s = time.monotonic()
        after = switch(session, target, sentinel, before)
        session.say(f"[OK] {after} is the primary, after {time.monotonic() - begun_s:.1f} s.")
        session.document["primary"] = str(after)

        def is_settled() -> bool:
            try:
                with session.connect(before, target.access) as connection:
                    fields = info_fields(text_of(connection.call("INFO", "replication")))
                    return fields.get("role") == "slave" and fields.get("master_link_status") == "up"
            except (Unreachable, Refused):
                return False

        if not wait_for(is_settled, session.options.wait_s):
            raise Stop(f"[ERR] {before} does not follow it yet: its log says why.")
        session.say(f"[OK] {before} follows it.")
        return 0


def switch(session: Session, target: Target, sentinel: Connection, before: Address) -> Address:
    """Let the Sentinels do the failover while writes are paused. Returns the new primary."""
    name = target.sentinel_name
    end_s = time.monotonic() + session.options.wait_s

    def has_moved() -> bool:
        return primary_by(sentinel, name) != before

    while True:
        with writes_held(session, target, before):
            try:
                sentinel.call("SENTINEL", "FAILOVER", name)
            except Refused as error:
                if error.code() not in NOT_YET or time.monotonic() > end_s:
                    raise
            else:
                if not wait_for(has_moved, session.options.wait_s):
                    raise Stop(
                        f"[ERR] {before} is still the primary: the log of {sentinel.address} says why."
                    )
                after = primary_by(sentinel, name)
                # Else it would accept the paused writes.
                tell_old_primary(session, target, before, "REPLICAOF", after.host, after.port)
                return after
        time.sleep(RETRY_S)


@contextmanager
def writes_held(session: Session, target: Target, place: Address) -> Iterator[None]:
    """Pause writes, and wait until the replicas have all data: Sentinels do not do this."""
    with open_system(target, session.connect) as opened:
        primary = opened.find(place)
        if primary is None:
            raise Stop("[ERR] The primary does not answer: the Sentinels replace it by themselves.")
        replicas = [server for server in opened.servers if server is not primary]
        primary.call("CLIENT", "PAUSE", int(1000 * (CATCH_UP_S + session.options.wait_s)), "WRITE")
        try:

            def have_all() -> bool:
                offset = int(primary.info("replication").get("master_repl_offset", 0))
                return all(offset_of(replica) >= offset for replica in replicas)

            if not wait_for(have_all, CATCH_UP_S):
                raise Stop(f"[ERR] The replicas of {primary} did not catch up within {CATCH_UP_S:.0f} s.")
            yield
        finally:
            tell_old_primary(session, target, place, "CLIENT", "UNPAUSE")


def tell_old_primary(session: Session, target: Target, place: Address, *words: str | int) -> None:
    """Send a command on a new connection, again if that is lost: a Sentinel may close all of them at any moment."""
    for attempt in range(1, ATTEMPTS + 1):
        try:
            with session.connect(place, target.access) as connection:
                connection.call(*words)
            return
        except Unreachable:
            if attempt == ATTEMPTS:
                raise


def primary_by(sentinel: Connection, name: str) -> Address:
    reply = sentinel.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", name)
    if not isinstance(reply, list):
        raise Stop(f"[ERR] {sentinel.address} watches no {name}.")
    return Address(text_of(reply[0]), int(text_of(reply[1])))


# -- a cluster ----------------------------------------------------------------------------------------------


def in_cluster(session: Session, target: Target, wish: Wish) -> int:
    """The failover of one shard: that of the named server, or that of the target."""
    session.options.seeds, session.options.access = target.seeds, target.access
    with session.settled_view() as view:
        named = next((m for m in view.members if m.address == wish.to), None)
        if wish.to is not None and named is None:
            raise Stop(f"[ERR] {wish.to} is no node of this cluster that answers.")
        if named is None and not wish.steps_down:
            raise Stop(
                "[ERR] A cluster has several primaries: say --to ADDRESS, or --step-down for this one."
            )
        if named is not None and named.is_primary:
            session.say(f"[OK] {named} is a primary.")
            return 0
        if named is None:
            primary = view.members[0]
            if not primary.me.slots:
                session.say(f"[OK] {primary} has no slots: there is nothing to hand over.")
                return 0
            heir = best_replica(view, primary)
            if heir is None:
                raise Stop(f"[ERR] {primary} has no replica that could take over.")
        else:
            heir = named
            found = view.find(heir.me.primary)
            if found is None and not wish.force:
                raise Stop(f"[ERR] The primary of {heir} does not answer; --force does without it.")
            primary = found or heir
        name = str(primary) if primary is not heir else "its primary, which is gone"
        if not agreed(session, f"{heir} takes over from {name}"):
            return declined(session)
        begun_s = time.monotonic()
        hand_over(session, view, primary, heir, wish.force)
        session.say(f"[OK] {heir} is the primary, after {time.monotonic() - begun_s:.1f} s.")
        session.document["primary"] = str(heir)
        return 0
