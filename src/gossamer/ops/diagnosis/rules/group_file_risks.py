"""The rules of `gossamer doctor` for a group whose members' files differ from it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from gossamer.ops.admin.group_files import MemberFiles
from gossamer.ops.diagnosis.finding import NOTICE, WARNING, Kind
from gossamer.ops.diagnosis.legacy_risk import Risk

FILES_DIFFER: Final = Kind(
    "files-differ",
    "A group's users or shared settings [differ from a member's "
    "files](groups.md#compare-the-group-with-its-files). For settings alone, this is a notice.",
)
FILES_UNREADABLE: Final = Kind(
    "files-unreadable", "A member's configuration file or ACL file is missing, or has an error."
)


def file_findings(members: Mapping[str, MemberFiles]) -> Iterator[Risk]:
    for address, files in members.items():
        if files.unknown:
            yield Risk(
                NOTICE, "no-config", address, "The member's files were not compared with the group",
                f"It does not report them: {files.unknown}.",
                "Upgrade it, and use the user that `gossamer acl doctor` prints.",
            )  # fmt: skip
        if files.error:
            yield Risk(
                WARNING, "files-unreadable", address, "The member cannot read its configuration",
                f"So it may not start again, and its files were not compared with the group: {files.error}",
                "Correct the file, or its permissions.",
            )  # fmt: skip
        if files.differing:
            is_access = any(name.startswith("user:") or name == "requirepass" for name in files.differing)
            yield Risk(
                WARNING if is_access else NOTICE, "files-differ", address,
                f"The group differs from the member's files and command line in {files.names()}",
                "The group's values are in effect, and a restart applies only what was edited. A group that is "
                "restored from a backup, or rolled back to 0.4.0, gets the values of the files.",
                "If the files are right: `gossamer config apply TARGET FILE`. If the group is right, update them, "
                "or send CONFIG REWRITE to each member, and ACL SAVE to one if they have an aclfile.",
            )  # fmt: skip
        if not files.can_join:
            yield Risk(
                WARNING, "masterauth", address, "The group refuses the login in the member's configuration",
                "It now logs in with its own key, but could not join with an empty directory, or as release 0.4.0.",
                "Put the current password into its file or command line: masterauth if it has one, else requirepass.",
            )  # fmt: skip
