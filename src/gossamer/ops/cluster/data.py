"""`call`, `set-timeout`, `backup` and `where`: one request to all nodes, snapshots, and the location of keys.

Owns the output of these subcommands. `backup` fetches each primary's snapshot as a replica would.
"""

from __future__ import annotations

import json
import os
from collections.abc import Sequence
from pathlib import Path

from gossamer.base.crc16 import key_slot
from gossamer.ops.cluster.check import check
from gossamer.ops.cluster.view import ClusterView, Member, format_address, open_view
from gossamer.ops.common.acl_saving import rewrite_config
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Refused, Reply, Unreachable, text_of
from gossamer.ops.common.guard import check_change
from gossamer.ops.common.session import Session, Stop, stop_on
from gossamer.ops.common.whole_file import WholeFile
from gossamer.ops.data.replica_snapshot import ReplicaSnapshot, SnapshotRefused
from gossamer.resp.reply_reader import ErrorReply
from gossamer.system.files import as_file_name

NODE_TIMEOUT_MIN_MS = 100
READ_BYTES = 1 << 18


# -- call and set-timeout -----------------------------------------------------------------------------------


def run_call(session: Session, words: Sequence[str], only: str | None) -> int:
    """Run a command on all nodes, or `only` on "primaries" or "replicas". An error counts as an answer too."""
    with open_view(session) as view:
        session.print_line(f">>> Calling {' '.join(words)}")
        report_skipped(session, view)
        answers: dict[str, object] = {}
        session.document["answers"] = answers
        for member in view.members:
            if only and only != ("primaries" if member.is_primary else "replicas"):
                continue
            with stop_on(Unreachable, suffix=". The command may or may not have run there."):
                reply = member.connection.call_each([list(words)])[0]
            session.print_line(f"{member}: {raw_text(reply)}")
            answers[str(member)] = plain(reply)
        return 0


def report_skipped(session: Session, view: ClusterView) -> None:
    for node in view.absent:
        session.print_error(f"warning: {format_address(node.address)} is unreachable and was skipped")


def raw_text(reply: Reply) -> str:
    """A reply as redis-cli writes it to a pipe."""
    if isinstance(reply, ErrorReply):
        return f"{text_of(reply.message)}\n"
    if isinstance(reply, list):
        return "\n".join(raw_text(item) for item in reply)
    return "" if reply is None else text_of(reply)


def plain(reply: Reply) -> object:
    """A reply as values for JSON."""
    if isinstance(reply, ErrorReply):
        return {"error": reply.message.decode("utf-8", "replace")}
    if isinstance(reply, list):
        return [plain(item) for item in reply]
    return reply.decode("utf-8", "backslashreplace") if isinstance(reply, bytes) else reply


def run_set_timeout(session: Session, timeout_ms: int) -> int:
    """Set cluster-node-timeout on all nodes, and in their configuration files."""
    if timeout_ms < NODE_TIMEOUT_MIN_MS:
        raise Stop(
            f"Setting a node timeout of less than {NODE_TIMEOUT_MIN_MS} milliseconds is a bad idea.",
            to_stderr=True,
        )
    with open_view(session) as view:
        session.print_line(">>> Reconfiguring node timeout in every cluster node...")
        report_skipped(session, view)
        if session.options.dry_run:
            session.document.update(ok=len(view.members), errors=0)
        check_change(f"set cluster-node-timeout to {timeout_ms} on {number_of(len(view.members), 'node')}")
        done = 0
        for member in view.members:
            try:
                member.call("CONFIG", "SET", "cluster-node-timeout", timeout_ms)
                rewrite_config(member.open())
            except Refused as error:
                session.print_line(f"ERR setting node-timeout for {member}: {error.text}")
                continue
            done += 1
            session.print_line(f"*** New timeout set for {member}")
        session.print_line(f">>> New node timeout set. {done} OK, {len(view.members) - done} ERR.")
        session.document.update(ok=done, errors=len(view.members) - done)
        return 0


# -- backup -------------------------------------------------------------------------------------------------


def run_backup(session: Session, directory: Path) -> int:
    """Save a snapshot of each primary, and the description of the cluster.

    If some slots have no owner, it saves the rest and then fails.
    """
    with open_view(session) as view:
        findings = check(session, view)
        if session.options.dry_run:
            return 0
        directory.mkdir(parents=True, exist_ok=True)
        saved = {member.node_id: member.slots() for member in view.primaries()}
        missing = view.uncovered()
        for member in view.primaries():
            session.print_line(f">>> Node {member} -> Saving RDB...")
            host = as_file_name(member.address.host)
            name = f"{session.product.lower()}-node-{host}-{member.address.port}-{member.node_id}.rdb"
            save_snapshot(session, member, directory / name)
        path = directory / "nodes.json"
        session.print_line(f"Saving cluster configuration to: {path}")
        try:
            with WholeFile(path) as file:
                file.write(nodes_document(view).encode())
        except OSError as error:
            raise Stop(f"Could not save nodes to: {path}: {error.strerror}") from None
        if missing:
            raise Stop(
                f"[ERR] The backup in {directory} lacks {number_of(len(missing), 'slot')}: "
                "no reachable node serves them."
            )
        with stop_on(
            Refused, Unreachable, prefix="[ERR] Cannot check that no slots moved during the backup: "
        ):
            view.reread()
        if any(member.slots() != saved.get(member.node_id) for member in view.primaries()):
            raise Stop(f"[ERR] Slots changed owner meanwhile: the backup in {directory} may lack keys.")
        if not findings.is_healthy():
            session.print_line("[WARNING] The cluster has errors: the backup may lack keys.")
        session.print_line(f"[OK] Backup created into: {directory}")
        return 0


def save_snapshot(session: Session, member: Member, path: Path) -> None:
    """Save a snapshot atomically: it has a temporary name until it is synced to disk."""
    try:
        snapshot = ReplicaSnapshot(session.connect(member.address, session.options.access))
        size = f"{snapshot.size_bytes} bytes" if snapshot.size_bytes >= 0 else "its data set"
        session.print_line(f"SYNC sent to {session.primary}, writing {size} to '{path}'")
        with WholeFile(path) as file:
            while data := snapshot.read(READ_BYTES):
                file.write(data)
    except OSError as error:
        raise Stop(f"Error opening '{path}': {error.strerror}", to_stderr=True) from None
    except (SnapshotRefused, Unreachable, Refused) as error:
        raise Stop(f"[ERR] {error}") from None
    session.print_line("Transfer finished with success.")


def nodes_document(view: ClusterView) -> str:
    """The description of the nodes, in redis-cli's format."""
    entries = []
    for member in view.members:
        node = member.me
        slots = ",".join(f"[{first},{last}]" for first, last in node.slots)
        fields = {
            "name": json.dumps(node.node_id),
            "host": json.dumps(member.address.host),
            "port": str(member.address.port),
            "replicate": json.dumps(node.primary or None),
            "slots": f"[{slots}]",
            "slots_count": str(node.slot_count()),
            "flags": json.dumps("master" if member.is_primary else "slave"),
            "current_epoch": str(node.config_epoch),
        }
        entries.append(
            "  {\n" + ",\n".join(f'    "{name}": {value}' for name, value in fields.items()) + "\n  }"
        )
    return "[\n" + ",\n".join(entries) + "\n]"


# -- where --------------------------------------------------------------------------------------------------


def run_where(session: Session, keys: Sequence[str]) -> int:
    """Print the slot of each key, its primary and its replicas."""
    with open_view(session) as view:
        owners = view.owners()
        found = []
        for key in keys:
            slot = int(key_slot(os.fsencode(key)))
            owner = owners.get(slot, [None])[0]
            replicas = [str(member) for member in view.replicas_of(owner.node_id)] if owner else []
            found.append(
                {"key": key, "slot": slot, "primary": str(owner) if owner else None, "replicas": replicas}
            )
            where = f"{owner} ({owner.node_id})" if owner else "nobody's"
            session.print_line(f"{key}: slot {slot}, {where}, replicas: {', '.join(replicas) or 'none'}")
        session.document["keys"] = found
        return 0 if all(entry["primary"] for entry in found) else 1
