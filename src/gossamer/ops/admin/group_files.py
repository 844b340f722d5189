"""Where the files of a group's members differ from the group, for `doctor`, `config diff` and `config apply`.

Each member reads its own files and compares them (replication/group/file_report.py), so no value leaves it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final

from gossamer.ops.common.acl_rules import SAVED, is_own
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.session import Session
from gossamer.ops.common.system_nodes import InspectedServer

UNREPORTED: Final = "it runs release 0.5.0, or this user may not run CONFIG GET"


@dataclass(frozen=True)
class MemberFiles:
    differing: dict[str, str] = field(default_factory=dict)  # by `user:NAME` or directive: a remark, or ""
    can_join: bool = True  # the group accepts the login that the files give for the other members
    undeclared: str = ""  # what was changed at run time, if the member has no file that could have it
    error: str = ""  # why the member cannot use its files
    unknown: str = ""  # why it did not report

    def names(self) -> str:
        return ", ".join(f"{name} ({remark})" if remark else name for name, remark in self.differing.items())


def member_files(servers: Iterable[InspectedServer]) -> dict[str, MemberFiles]:
    """By address, for the servers that share a group's users and settings."""
    found = {}
    for server in servers:
        try:
            if status_of(server, "replication").quorum.has_member_key:
                found[str(server)] = files_of(server)
        except Refused, Unreachable:
            continue  # the caller reports a server that does not answer INFO
    return found


def files_of(server: InspectedServer) -> MemberFiles:
    try:
        fields = server.info("group-files")
    except (Refused, Unreachable) as error:
        return MemberFiles(unknown=str(error))
    if error_text := fields.get("group_files_error"):
        return MemberFiles(error=error_text)
    if "group_files_differing" not in fields:
        return MemberFiles(unknown=UNREPORTED)
    differing, lacking, edited = (
        set((fields.get(f"group_files_{name}") or "").split()) for name in ("differing", "lacking", "edited")
    )
    remarks = (("not in the files", lacking), ("edited since its start", edited))
    return MemberFiles(
        {
            name: ", ".join(text for text, names in remarks if name in names)
            for name in without_protection(differing)
        },
        fields.get("group_files_can_join") == "1",
        fields.get("group_files_undeclared") or "",
    )


def without_protection(names: set[str]) -> list[str]:
    """Leave out the users that `gossamer standby` has made, or has taken the write commands from."""
    users = {name.removeprefix("user:") for name in names if name.startswith("user:")}
    return sorted(names - {f"user:{name}" for name in users if is_own(name) or SAVED + name in users})


def report_undeclared(session: Session, members: Mapping[str, MemberFiles]) -> None:
    """Members without files are managed by commands, so this is no problem."""
    if names := sorted({name for files in members.values() for name in files.undeclared.split()}):
        session.document["not_in_files"] = names
        session.print_line(f"Set at run time, on members that have no files: {', '.join(names)}")


def report_files(session: Session, members: Mapping[str, MemberFiles]) -> None:
    """Print each difference with the members that have it, and add them to the JSON document."""
    holders: dict[str, list[str]] = {}
    for address, files in members.items():
        for name, remark in files.differing.items():
            holders.setdefault(f"{name} ({remark})" if remark else name, []).append(address)
    if holders:
        session.print_line("The group differs from the files and command lines of these members:")
    for name, addresses in sorted(holders.items()):
        session.print_line(f"  {name}  {', '.join(addresses)}")
    report_undeclared(session, members)
    unchecked = {address: why for address, files in members.items() if (why := files.error or files.unknown)}
    for address, why in unchecked.items():
        session.print_line(f"[WARNING] The files of {address} were not compared: {why}")
    if members:
        session.document["files"] = {
            address: list(files.differing) for address, files in members.items() if address not in unchecked
        }
        session.document["files_unchecked"] = unchecked
