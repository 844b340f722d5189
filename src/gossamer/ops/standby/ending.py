"""Removes the role marks (marks.py) of a site whose records are deleted on purpose, to end its pair."""

from __future__ import annotations

from contextlib import closing

from gossamer.ops.common.acl_rules import ROLE
from gossamer.ops.common.discovery import Connect, System
from gossamer.ops.common.targets import Access, Address
from gossamer.ops.standby.logins import DELETE_THE_LINE, rewrite_warnings
from gossamer.ops.standby.protection import WriteProtection
from gossamer.ops.standby.server_protection import MARK_FIELD
from gossamer.ops.standby.site import nodes_of


class FoundMarks:
    def __init__(self, system: System, access: Access, connect: Connect) -> None:
        self.protection = WriteProtection(access, connect)
        with closing(self.protection):
            unread = self.protection.read(nodes_of(system))
            self.problems = {address: node.problem for address, node in unread.items()}
            self.nodes: list[Address] = [
                at for at, mark in self.protection.marks(nodes_of(system)).items() if mark
            ]
        for address, reading in self.protection.readings.items():
            if reading.denial is not None and MARK_FIELD not in reading.info:
                self.problems[address] = reading.denial.text

    def remove(self) -> list[str]:
        """Returns a line for each node that may still have one, and for what stays in their files."""
        with closing(self.protection):
            for address, node in self.protection.mark(self.nodes, "").items():
                if problem := node.problem or node.restart_warning:
                    self.problems[address] = problem
        lines = [f"{address} may keep its role in the pair: {why}" for address, why in self.problems.items()]
        readings = {at: each for at, each in self.protection.readings.items() if ROLE in each.users}
        return lines + rewrite_warnings(readings, DELETE_THE_LINE)
