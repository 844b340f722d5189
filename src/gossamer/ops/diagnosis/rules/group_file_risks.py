"""The risks of a group whose members' files differ from it."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from gossamer.ops.admin.group_files import MemberFiles
from gossamer.ops.common.commands import tool_command
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import Condition, Task, Upgrade
from gossamer.ops.diagnosis.finding import NOTICE, WARNING, Finding, Kind, Place
from gossamer.ops.diagnosis.risks import USE_DOCTOR_USER, entry_server, place_at
from gossamer.ops.diagnosis.rule import sample_rule
from gossamer.ops.diagnosis.rules.server_risks import NO_CONFIG
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.diagnosis.window import Window

FILES_DIFFER: Final = Kind(
    "files-differ",
    "A group's users or shared settings [differ from a member's "
    "files](groups.md#compare-the-group-with-its-files). For settings alone, this is a notice.",
)
FILES_UNREADABLE: Final = Kind(
    "files-unreadable", "A member's configuration file or ACL file is missing, or has an error."
)


@sample_rule(rank=60, is_risk=True)
def group_files(window: Window) -> Iterator[Finding]:
    for address, files in window.evidence.files.items():
        place = place_at(window, address)
        yield from file_findings(place, files, entry_server(window, place.system).address)


def file_findings(place: Place, files: MemberFiles, entry: str) -> Iterator[Finding]:
    """The risks in the files of the member at this place. Commands reach its group through `entry`."""
    if files.unknown:
        yield Finding(
            NOTICE,
            NO_CONFIG,
            place,
            "The member's files were not compared with the group",
            f"It does not report them: {files.unknown}.",
            steps=[Step("Upgrade it", Upgrade()), USE_DOCTOR_USER],
            variant="files",
        )
    if files.error:
        yield Finding(
            WARNING,
            FILES_UNREADABLE,
            place,
            "The member cannot read its configuration",
            f"So it may not start again, and its files were not compared with the group: {files.error}",
            steps=[Step("Correct the file, or its permissions", Task("fix-configuration-file"))],
        )
    if files.differing:
        is_access = any(name.startswith("user:") or name == "requirepass" for name in files.differing)
        yield Finding(
            WARNING if is_access else NOTICE,
            FILES_DIFFER,
            place,
            f"The group differs from the member's files and command line in {files.names()}",
            "The group's values are in effect, and a restart applies only what was edited. A group that is "
            "restored from a backup, or rolled back to 0.4.0, gets the values of the files.",
            steps=reconciling_steps(entry),
            variant=files.names(),
        )
    if not files.can_join:
        text = "Put the current password into its file or command line: masterauth if it has one, else requirepass"
        yield Finding(
            WARNING,
            kinds.MASTERAUTH,
            place,
            "The group refuses the login in the member's configuration",
            "It now logs in with its own key, but could not join with an empty directory, or as release 0.4.0.",
            steps=[Step(text, Task("fix-configuration-file"))],
            variant="files",
        )


def reconciling_steps(entry: str) -> list[Step]:
    is_group_right = Condition("group-right", "If the group is right")
    return [
        Step(
            "Apply them",
            tool_command("config apply", entry, "FILE"),
            condition=Condition("files-right", "If the files are right"),
        ),
        Step(
            "Update the files, as with CONFIG REWRITE on each member and ACL SAVE for an aclfile",
            Task("fix-configuration-file"),
            is_alternative=True,
            condition=is_group_right,
        ),
    ]
