"""Keeps applications from writing to the nodes of a standby site, while the tool's own connections may.

Owns the connections to the nodes. `server_protection.py` chooses each node's method.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.acl_rules import User, is_own, is_temporary, parse_users
from gossamer.ops.common.acl_saving import CommandTables, Reading, checked
from gossamer.ops.common.client import Connection, Refused, Unreachable, unless_denied
from gossamer.ops.common.discovery import Connect
from gossamer.ops.common.errors import TIMEOUTS
from gossamer.ops.common.parallel import in_parallel
from gossamer.ops.common.reports import Info
from gossamer.ops.common.suppress import cleanup_on_error
from gossamer.ops.common.targets import Access, Address
from gossamer.ops.common.waiting import attempts
from gossamer.ops.data.router import Router
from gossamer.ops.standby.acl_protection import SHARING_WAIT_S, log_in_as_writer
from gossamer.ops.standby.node_protection import NodeProtection as NodeProtection
from gossamer.ops.standby.server_protection import COMMAND, FIELD, ServerProtection, mark_in

DENIED: Final = "allow the tool's user this command, or keep applications from writing in another way"
NOT_SHARED: Final = "it has not got this change from its group's primary yet"
OLDER_MEMBER: Final = "it runs an older release, which would accept writes as the primary: upgrade it"
LATER_ROLE: Final = "it knows of a later generation of its site"
SHARING_PAUSE_S: Final = 0.005

Step = Callable[[ServerProtection, Reading], NodeProtection]


class WriteProtection:
    """Keeps one connection to each node, and asks all nodes in parallel. Every method can be repeated."""

    def __init__(self, access: Access, connect: Connect = Connection, reads_config: bool = True) -> None:
        """Without `reads_config`, it needs no CONFIG GET, which reveals passwords, and suits only `inspect`."""
        self.reads_config = reads_config
        self.tables = CommandTables()
        self.access = access
        self.connect = connect
        self.nodes: dict[Address, ServerProtection] = {}
        self.readings: dict[Address, Reading] = {}  # from before the last step
        self.lock = runtime.new_lock()
        # Decides by a node's role mark whether a step may run there.
        self.accepts_mark: Callable[[Address, str], bool] = lambda address, mark: True

    def read(self, nodes: Sequence[Address]) -> dict[Address, NodeProtection]:
        """Renew `readings`. Returns the problem of each node that gave none."""
        results = self.on_each(nodes, lambda node, reading: NodeProtection(None))
        return {address: each for address, each in results.items() if each.problem}

    def marks(self, nodes: Sequence[Address]) -> dict[Address, str]:
        """The role marks of those nodes that have answered, as of their last step."""
        with self.lock:
            return {address: self.nodes[address].role_mark for address in nodes if address in self.nodes}

    def has_run_writes(self, address: Address) -> bool:
        """Whether the statistics of a node that has answered show a write command."""
        with self.lock:
            calls = self.readings[address].info.calls() or {}
            with unless_denied():
                return any(map(calls.get, self.nodes[address].acl.table().writes))
        return False

    def mark(self, nodes: Sequence[Address], mark: str) -> dict[Address, NodeProtection]:
        """Store a role mark, or remove it if this is empty. Only `problem` and `restart_warning` are meaningful."""

        def store(node: ServerProtection, reading: Reading) -> NodeProtection:
            result = node.mark(reading, mark)
            node.role_mark = mark
            return result

        return self.on_each(nodes, store)

    def inspect(self, nodes: Sequence[Address]) -> dict[Address, NodeProtection]:
        """Changes nothing."""
        return self.on_each(nodes, ServerProtection.inspect)

    def disconnect(self, nodes: Sequence[Address]) -> dict[Address, str]:
        """Close all applications' connections. Returns the reason for each node where that failed."""
        results = self.on_each(nodes, ServerProtection.disconnect)
        return {address: each.problem for address, each in results.items() if each.problem}

    def prepare(self, nodes: Sequence[Address]) -> dict[Address, NodeProtection]:
        """Refuses no write yet. `problem` is set where `protect` would fail."""
        return self.on_each(nodes, ServerProtection.prepare)

    def protect(self, nodes: Sequence[Address]) -> dict[Address, NodeProtection]:
        """Refuse applications' writes. It takes one round trip if nothing is to do."""
        return self.change(nodes, ServerProtection.protect, True)

    def unlock(self, nodes: Sequence[Address]) -> dict[Address, NodeProtection]:
        """Like `inspect`, but lets the tool write to a node that refuses all writes since its restart."""
        return self.on_each(
            nodes,
            lambda node, reading: node.protect(reading) if reading.is_locked() else node.inspect(reading),
        )

    def unprotect(self, nodes: Sequence[Address]) -> dict[Address, NodeProtection]:
        """Undo `protect`, `prepare` and `admit`. The server may close the admitted connections."""
        return self.change(nodes, ServerProtection.unprotect, False)

    def close(self) -> None:
        while self.nodes:
            self.nodes.popitem()[1].connection.close()

    def change(self, nodes: Sequence[Address], step: Step, wanted: bool) -> dict[Address, NodeProtection]:
        """A group's followers get their users from its primary, a moment later."""
        results = self.on_each(nodes, step)

        def behind() -> list[Address]:
            late = [address for address, result in results.items() if result.is_protected is (not wanted)]
            return [each for each in late if self.readings[each].is_follower() and not results[each].problem]

        for _ in attempts(SHARING_WAIT_S, SHARING_PAUSE_S):
            if not (behind() and any(each.was_changed for each in results.values())):
                break
            results |= self.on_each(behind(), step)
        return results | {each: replace(results[each], problem=NOT_SHARED) for each in behind()}

    def with_older_members(self, results: dict[Address, NodeProtection]) -> dict[Address, NodeProtection]:
        """During an upgrade, a follower with release 0.5.0 forwards writes to a primary that refuses them."""
        answered = {each: self.readings[each] for each in results if results[each].is_protected is not None}
        members = {address: reading for address, reading in answered.items() if reading.shares_users()}
        leaders = [at for at, each in members.items() if FIELD in each.info and not each.is_follower()]
        if not any(results[each].is_protected for each in leaders):
            return results
        older = [
            at for at, each in members.items() if FIELD not in each.info and not results[at].is_protected
        ]
        return results | dict.fromkeys(older, NodeProtection(True, "", OLDER_MEMBER))

    def on_each(self, nodes: Sequence[Address], step: Step) -> dict[Address, NodeProtection]:
        addresses = list(dict.fromkeys(nodes))
        with self.lock:
            if len(addresses) == 1:
                return {addresses[0]: self.on_node(addresses[0], step)}
            results = in_parallel(lambda address: self.on_node(address, step), addresses, self.access)
        return self.with_older_members(dict(zip(addresses, results, strict=True)))

    def on_node(self, address: Address, step: Step) -> NodeProtection:
        was_open = address in self.nodes
        try:
            return self.run_step(address, step)
        except Refused as error:
            self.drop(address)
            return NodeProtection(None, error.text, cause=error.cause)
        except Unreachable as error:
            self.drop(address)
            if was_open and error.cause not in TIMEOUTS:  # it may have restarted
                return self.on_node(address, step)
            return NodeProtection(None, error.reason, cause=error.cause)
        except BaseException:
            self.drop(address)  # replies may be pending
            raise

    def run_step(self, address: Address, step: Step) -> NodeProtection:
        if address not in self.nodes:
            connection = self.connect(address, self.access)
            with cleanup_on_error(connection.close):
                self.nodes[address] = ServerProtection(connection)
            self.nodes[address].acl.may_read_config = self.reads_config
            self.nodes[address].acl.tables = self.tables
        node = self.nodes[address]
        reading = self.readings[address] = node.acl.read()
        node.role_mark = mark_in(reading)
        if not self.accepts_mark(address, node.role_mark):
            return NodeProtection(None, LATER_ROLE)
        try:
            return replace(step(node, reading), warnings=node.warnings(reading))
        except Refused as error:
            if not error.is_denial():
                raise
            is_protected = False
            with unless_denied():
                is_protected = bool(node.inspect(node.acl.read()).is_protected)
            return NodeProtection(is_protected, f"{error.text}: {DENIED}", cause=error.cause)

    def drop(self, address: Address) -> None:
        if node := self.nodes.pop(address, None):
            node.connection.close()


def admit(connection: Connection) -> None:
    """Let a connection write, now and once its node is protected. Does nothing if the node cannot be protected."""
    with unless_denied():
        info, listed = connection.call_each([["INFO", "replication"], ["ACL", "LIST"]])
        if FIELD in Info.parse(checked(connection, info), connection.address):
            connection.call(*COMMAND, "ADMIT")
            if not any(map(is_temporary, parse_users(listed))):
                return
        log_in_as_writer(connection, parse_users(checked(connection, listed)))


def login_differences(source: Router, target: Router) -> list[str]:
    """The users that can log in to the source, but not with the same passwords to every primary of the target.

    Nodes that deny ACL LIST are left out.
    """

    def users_of(router: Router) -> list[dict[str, User]]:
        found = []
        for address in router.addresses:
            with unless_denied():
                found.append(parse_users(router.link(address).call("ACL", "LIST")))
        return found

    def accepts(user: User | None, passwords: set[str]) -> bool:
        return user is not None and ("nopass" in user.passwords() or passwords <= user.passwords())

    logins = {
        (name, frozenset(user.passwords()))
        for users in users_of(source)
        for name, user in users.items()
        if user.passwords() and not is_own(name)
    }
    targets = users_of(target)
    return sorted(
        {
            name
            for name, passwords in logins
            if not all(accepts(each.get(name), set(passwords)) for each in targets)
        }
    )
