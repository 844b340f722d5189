"""What each subcommand needs of the sites. It is tried before the first change, and so also by a dry run.

Invariant: nothing here changes a server, or makes it begin a snapshot.
What a subcommand can do without is not required.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import closing
from typing import Final

from gossamer.ops.common.acl_rules import SAVED
from gossamer.ops.common.acl_saving import Reading, encoded
from gossamer.ops.common.client import Refused, text_of, unless_denied
from gossamer.ops.common.inquiries import info_of
from gossamer.ops.common.memory_sizes import expanded_data_bytes, lack_of_room
from gossamer.ops.common.targets import Address
from gossamer.ops.data.dataset import DataError, PrintLine, Scope
from gossamer.ops.data.destination import InfoSnapshot, select_databases
from gossamer.ops.data.removed_keys import NOWHERE
from gossamer.ops.data.router import NoDatabase
from gossamer.ops.data.shards import data_shards
from gossamer.ops.standby.acl_protection import NO_PASSWORD, AclProtection
from gossamer.ops.standby.definitions import is_of_keys, remaining_losses
from gossamer.ops.standby.findings import node_warnings
from gossamer.ops.standby.index_comparison import IndexComparison
from gossamer.ops.standby.pair import Pair, PairError
from gossamer.ops.standby.progress import StoredProgress
from gossamer.ops.standby.protection import NodeProtection, WriteProtection
from gossamer.ops.standby.records import ANCHOR, record_key
from gossamer.ops.standby.server_protection import FIELD, ServerProtection, needs_acl
from gossamer.ops.standby.site import CLIENT_PREFIX, Site
from gossamer.ops.standby.stored_losses import decode_losses
from gossamer.resp.reply_reader import ErrorReply

# Examples of the requests. KEY stands for a record's.
RECORDS: Final = ("HSETNX KEY f v", "HSET KEY f v", "HDEL KEY f", "CLIENT SETNAME n", "CLIENT LIST")
FENCING: Final = ("CLIENT KILL ID 1",)
RECEIVING: Final = ("CLIENT ID", "DEL KEY")
TRANSACTIONS: Final = ("MULTI", "EXEC")
SAVING: Final = ("DUMP KEY",)
BY_SERVER: Final = ("REPLCONF WRITE-PROTECTION ON", "ACL SETUSER u")
BY_ACL: Final = ("ACL SETUSER u", "ACL DELUSER u", "COMMAND", *TRANSACTIONS)
RELEASING: Final = ("CLIENT UNBLOCK 1",)
ANY_HISTORY: Final = "0" * 40
# The answers of a server that has begun to run the PSYNC of `replication_denial`.
PSYNC_HAS_RUN: Final = (b"pending output", b"not an integer")


def check_run(pair: Pair, print_line: PrintLine) -> None:
    """Nothing may keep `run` from closing a replaced site, or from ending an interrupted switchover."""
    if pair.is_new() or not (pair.is_divided() or pair.is_switching()):
        check_replication(pair.active)
        check_site(pair.active, (), is_written=pair.is_new())
        check_site(pair.standby, RECEIVING, print_line, is_written=pair.is_new())
    if pair.is_new():
        check_target(pair, print_line)


def check_switchover(pair: Pair, allows_loss: bool, print_line: PrintLine) -> None:
    check_replication(pair.active)
    check_replication(pair.standby, needs_primaries=True)
    check_site(pair.active, RECEIVING, print_line, must_close=True)
    check_site(pair.standby, RECEIVING + TRANSACTIONS, print_line)
    check_target(pair, print_line)
    losses = decode_losses(pair.standby.anchor().report().losses)
    if not allows_loss and not all(map(is_of_keys, losses)):  # another difference may only be the copy's lag
        checkpoint = StoredProgress.of(pair.standby).checkpoint
        indexes = IndexComparison(lambda: map(bytes.fromhex, checkpoint.aliases if checkpoint else ()))
        if lines := remaining_losses(
            pair.active.router, pair.standby.router, losses, lambda: None, indexes
        ).values():
            raise DataError(f"not safe to switch: {'; '.join(lines)}")


def check_rejoin(pair: Pair, directory: str, print_line: PrintLine) -> None:
    check_replication(pair.active, history="?")  # its user need not be allowed to continue a stream
    check_site(pair.active, ())
    check_site(pair.standby, () if directory == NOWHERE else SAVING, print_line)
    check_target(pair, print_line)
    if directory not in ("", NOWHERE):
        existing = os.path.abspath(directory)
        while not os.path.exists(existing) and existing != os.path.dirname(existing):
            existing = os.path.dirname(existing)
        if not (os.path.isdir(existing) and os.access(existing, os.W_OK)):
            raise unmet(f"keys cannot be saved in {directory}; pass --save-removed with another directory")


def unmet(reason: str) -> PairError:
    return PairError(f"{reason.rstrip('. ')}. Nothing was changed")


def check_target(pair: Pair, print_line: PrintLine) -> None:
    """The standby must have the active site's databases, and should have room for its data."""
    active = InfoSnapshot(pair.active.router)
    try:
        select_databases(pair.standby.router, Scope(), active.databases())
    except NoDatabase as error:
        raise unmet(str(error)) from None
    if needed_bytes := sum(map(expanded_data_bytes, active.primary_infos())):
        if lack := lack_of_room(needed_bytes, InfoSnapshot(pair.standby.router).primary_infos()):
            print_line(f"warning: {lack}")


def check_replication(site: Site, needs_primaries: bool = False, history: str = ANY_HISTORY) -> None:
    """One node of each shard must allow PSYNC."""
    for shard in data_shards(site.router.system):
        if denial := replication_denial(site, shard.primary.address, history):
            replicas = [each.address for each in shard.replicas if each.address in site.live_nodes()]
            if needs_primaries or all(replication_denial(site, each, history) for each in replicas):
                raise unmet(f"{shard.primary.address} refuses PSYNC, which the copy needs: {denial}")


def replication_denial(site: Site, address: Address, history: str) -> str:
    """The pending reply to INFO, or else the invalid offset, ends the command before it has any effect."""
    with site.connect_briefly(address, site.target.access) as connection:
        reply = connection.call_each([["INFO", "cluster"], ["PSYNC", history, "none"]])[1]
    if not isinstance(reply, ErrorReply) or any(text in reply.message for text in PSYNC_HAS_RUN):
        return ""
    error = Refused(address, reply)
    if not error.is_denial():
        raise error
    return error.text


def check_site(
    site: Site,
    requests: Sequence[str],
    print_line: PrintLine | None = None,
    must_close: bool = False,
    is_written: bool = True,
) -> None:
    """With `print_line`, it warns of what saving the users does. `is_written`: its records must be writable now."""

    def check_node(node: ServerProtection, reading: Reading) -> NodeProtection:
        problem = closing_problem(node, reading) if must_close else ""
        if node.connection.address in site.router.addresses:
            needed = [*RECORDS, *requests]
            if reading.info.get(FIELD) == "on":
                needed += BY_SERVER
            if reading.has_traces():
                needed += BY_ACL
            problem = (
                problem or first_denial(node.acl, reading, needed) or fencing_problem(site, node, reading)
            )
            if is_written:
                problem = problem or writing_problem(node.acl, reading)
        return NodeProtection(False, problem)

    answering = site.inspector.marks(
        site.live_nodes()
    )  # a silent replica has delayed the command once already
    with closing(WriteProtection(site.target.access, site.connect_briefly)) as protection:
        nodes = protection.on_each([*site.router.addresses, *answering], check_node)
    for address, result in nodes.items():
        if result.is_protected is None:
            if address in site.router.addresses:
                raise DataError(f"{address}: {result.problem}", result.cause)
        elif result.problem:
            raise unmet(f"{address} {result.problem}")
    if print_line is not None:
        by_acl = {address: each for address, each in protection.readings.items() if needs_acl(each)}
        for line in [*site.new_rewrite_warnings(by_acl), *node_warnings(nodes)]:
            print_line(f"warning: {line}")


def closing_problem(node: ServerProtection, reading: Reading) -> str:
    problem = first_denial(node.acl, reading, BY_SERVER) if FIELD in reading.info else ""
    if needs_acl(reading) and not problem:
        if reading.denial is not None:
            problem = reading.denial.text
        elif not node.acl.can_log_in_as_writer(reading):
            problem = NO_PASSWORD
        else:
            problem = reading.doubt() or first_denial(node.acl, reading, BY_ACL + RELEASING)
    return problem and f"cannot stop its writes: {problem}"


def fencing_problem(site: Site, node: ServerProtection, reading: Reading) -> str:
    """CLIENT KILL is needed only while another process is connected."""
    if problem := first_denial(node.acl, reading, FENCING):
        listed = text_of(node.connection.call("CLIENT", "LIST", "TYPE", "normal"))
        if listed.count(f" name={CLIENT_PREFIX}") > listed.count(f" name={CLIENT_PREFIX}{site.token}"):
            return problem
    return ""


def writing_problem(acl: AclProtection, reading: Reading) -> str:
    connection = acl.connection
    if reading.info.get("min_slaves_good_slaves") == "0" and not reading.is_locked():
        return "refuses writes, because it has fewer replicas than min-replicas-to-write"
    if "err" in map(reading.info.get, ("rdb_last_bgsave_status", "aof_last_write_status")):
        reply = connection.call_each([["PING"]])[0]
        if isinstance(reply, ErrorReply) and reply.code() == b"MISCONF":
            return f"refuses writes: {text_of(reply.message)}"
    memory = info_of(connection, "memory")
    used, exempt, limit = map(memory.number, ("used_memory", "mem_not_counted_for_evict", "maxmemory"))
    if used and limit and used - (exempt or 0) > limit and memory.get("maxmemory_policy") == "noeviction":
        if first_denial(acl, reading, ["EVAL script 0"]):  # see full_memory.py
            return "is out of memory; raise its maxmemory, or allow the tool EVAL"
    return ""


def first_denial(acl: AclProtection, reading: Reading, requests: Sequence[str]) -> str:
    """Names a request that the node lacks, or denies to the tool's user; empty if none is known."""
    trials = []
    for request in requests:
        words = request.replace("KEY", text_of(record_key(ANCHOR))).split()
        is_restricted = "KEY" in request and SAVED + acl.login in reading.users and request not in SAVING
        trials.append(["ACL", "DRYRUN", SAVED + acl.login if is_restricted else acl.login, *words])
    replies = acl.connection.call_each([list(map(encoded, each)) for each in trials])
    for (_, _, user, *words), reply in zip(trials, replies, strict=True):
        name = " ".join(word for word in words[:2] if word.isupper())
        if not (may_run(acl, reading, user, name) if isinstance(reply, ErrorReply) else reply == b"OK"):
            return f"does not let the user {acl.login} run {name}"
    return ""


def may_run(acl: AclProtection, reading: Reading, user: str, name: str) -> bool:
    """Where ACL DRYRUN gives no answer: by COMMAND and by the user's rules, as far as they can be read."""
    names = {name.lower().partition(" ")[0], name.lower().replace(" ", "|")}
    with unless_denied():
        table = acl.table()
        if names.isdisjoint(table.arities):
            return not table.arities
        if user in reading.users and not reading.unknown:
            names = {max(names, key=len)} & table.arities.keys() or names
            return any(names & table.allowed(each) for each in reading.users[user].selectors)
    return True
