"""What `gossamer standby run` has seen of a site's role. It outlasts whatever the site's nodes forget.

The process holds a lease on each node of the standby's first shard, and renews it by reading the role mark on a named
connection. `promote` waits until these connections are closed, or their leases are over (durability.py). So an
unbroken lease shows that no promotion has succeeded there.
"""

from __future__ import annotations

import math
from contextlib import closing, suppress
from dataclasses import dataclass
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.client import Connection
from gossamer.ops.common.errors import ErrorCause
from gossamer.ops.common.suppress import cleanup_on_error
from gossamer.ops.common.targets import Access, Address
from gossamer.ops.data.dataset import DataError, PrintLine
from gossamer.ops.standby.marks import state_in
from gossamer.ops.standby.protection import WriteProtection
from gossamer.ops.standby.records import ACTIVE, SiteState

WATCHER: Final = "gossamer-standby-watch"
LEASE_S: Final = 3.0
RENEWAL_S: Final = 1.0


@dataclass
class Lease:
    run_id: str | None
    is_primary: bool = False
    until_s: float = -math.inf


def connect_watcher(address: Address, access: Access) -> Connection:
    connection = Connection(address, access, LEASE_S)
    with cleanup_on_error(connection.close):
        connection.call("CLIENT", "SETNAME", WATCHER)
    return connection


class RoleWatch:
    """Any thread may use it. Without `access`, it takes no leases."""

    def __init__(self, access: Access | None = None, print_line: PrintLine | None = None) -> None:
        self.print_line = print_line
        self.last_warning = ""
        self.access = access.untracked() if access else None  # a discovery may outlast a lease
        self.active: SiteState | None = None  # its last state as the active site, unless a later one was seen
        self.leases: dict[Address, Lease] = {}
        self.rewritten: set[Address] = set()  # the nodes that the warning of logins.py has named
        self.changed = runtime.new_condition()

    def warn(self, line: str) -> None:
        """Several threads may draw the same conclusion."""
        if self.print_line is not None and line != self.last_warning:
            self.last_warning = line
            self.print_line(f"warning: {line}")

    def watched(self) -> set[Address]:
        with self.changed:
            return {address for address, each in self.leases.items() if runtime.monotonic() < each.until_s}

    def watch(self, run_ids: dict[Address, str | None], primary: Address | None = None) -> None:
        """Keep leases on just these nodes, which were the standby beyond doubt a moment ago."""
        with self.changed:
            self.leases = {address: each for address, each in self.leases.items() if address in run_ids}
            for address, run_id in run_ids.items() if self.access else ():
                if address not in self.leases:
                    self.leases[address] = Lease(run_id)
                    arguments = address, self.leases[address], self.access
                    runtime.new_thread(target=self.hold, args=arguments, name="watch", daemon=True).start()
                self.leases[address].is_primary = address == primary
            self.changed.notify_all()

    def close(self) -> None:
        self.access = None
        self.watch({})

    def hold(self, address: Address, lease: Lease, access: Access) -> None:
        def has_ended() -> bool:
            return self.leases.get(address) is not lease

        with closing(WriteProtection(access, connect_watcher, reads_config=False)) as reader:
            with suppress(DataError):  # the keeper reports a damaged mark
                while not has_ended() and self.renew(address, lease, reader):
                    with self.changed:
                        self.changed.wait_for(has_ended, RENEWAL_S)
            with self.changed:
                if not has_ended():
                    del self.leases[address]

    def renew(self, address: Address, lease: Lease, reader: WriteProtection) -> bool:
        """Returns whether the lease goes on. Only an answer extends it: a firewall can refuse connections too."""
        began_s, is_new = runtime.monotonic(), lease.until_s == -math.inf
        problem = reader.read([address]).get(address)
        if (mark := reader.marks([address]).get(address)) and (state := state_in(mark)).role == ACTIVE:
            self.active = state
            self.watch({})
            return False
        is_same_process = not problem and reader.readings[address].info.run_id == lease.run_id
        may_restart = lease.is_primary and not is_new  # a replica may miss a promotion meanwhile
        if not (is_same_process or may_restart) or not (is_new or runtime.monotonic() < lease.until_s):
            return False
        if not problem or problem.cause is ErrorCause.LOADING:
            lease.until_s = began_s + LEASE_S
        return True
