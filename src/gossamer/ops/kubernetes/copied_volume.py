"""A volume that comes from another release, as from a volume snapshot in another namespace.

The pod keeps its data, and removes what would tie it to the original: the membership in a quorum, and the IDs and
addresses of cluster nodes. The files themselves show whose they are, by the host names in them.

Invariant: the pod's name is written to the volume last, so an interrupted run is repeated.
"""

from __future__ import annotations

import hashlib
import re
from pathlib import Path
from typing import Final

from gossamer.ops.admin.member_copy import MemberCopy
from gossamer.ops.common.guard import check_change
from gossamer.ops.common.session import Stop, without_error_marks
from gossamer.ops.common.targets import LocationError
from gossamer.ops.kubernetes.release import Pods, Release, ReleaseError, log
from gossamer.ops.kubernetes.supervisor import Pod, write_private

OWNER_FILE: Final = ".pod-name"  # spares later starts the reading of the whole log
USERS_FILE: Final = ".group-users"  # the rules that this pod has last applied, with hashes of the passwords
NODE_ID: Final = re.compile(r"(?<![0-9a-z])[0-9a-z]{40}(?![0-9a-z])")
NODE_FIELDS: Final = 8


def adopt_volume(release: Release, pod: Pod) -> None:
    """Before the server starts. Raises ReleaseError."""
    directory = pod.data_directory
    owner = directory / OWNER_FILE
    try:
        if owner.exists() and owner.read_bytes() == pod.name.encode():
            return
        check_change(f"prepare the volume of {pod.name}")
        if release.topology == "cluster":
            adopt_node(release, directory)
        elif (copy := quorum_log(release, directory)) and is_of_other_pods(release.servers, copy.addresses):
            log(f"this volume is a copy from {', '.join(copy.addresses)}: keeping its data for a new quorum")
            remove_settings(directory)
            clone(copy)
    except (Stop, OSError) as error:
        raise ReleaseError(f"cannot prepare this volume: {without_error_marks(str(error))}") from None
    try:
        write_private(owner, pod.name)
    except OSError as error:  # a full volume must not keep the server from starting
        log(f"cannot write {owner}: {error}")


def is_of_other_pods(pods: Pods, addresses: list[str]) -> bool:
    return bool(addresses) and not any(pods.has(address.rpartition(":")[0]) for address in addresses)


def quorum_log(release: Release, directory: Path) -> MemberCopy | None:
    """None if the volume has no intact log of a quorum. The server reports and repairs a damaged one."""
    if release.durability() != "quorum":
        return None
    try:
        copy = MemberCopy(str(directory))
        copy.inspect()
    except Stop, LocationError:
        return None
    return copy


def clone(copy: MemberCopy) -> None:
    with copy.locked():
        copy.clone()


def remove_settings(directory: Path) -> None:
    """The original's users, and its last configuration, to which a pod falls back."""
    for path in [directory / USERS_FILE, *directory.glob(".*-server.conf")]:
        path.unlink(missing_ok=True)


def adopt_node(release: Release, directory: Path) -> None:
    path = directory / "nodes.conf"
    text = path.read_text("utf-8", "surrogateescape") if path.exists() else ""
    found = re.search(r"^\S+ [^ ,]*,([^ ,]+)\S* \S*myself", text, re.MULTILINE)
    if found is None or release.servers.has(found[1]):
        return
    log(f"this volume is a copy from {found[1]}: keeping its data and slots under a new node ID")
    remove_settings(directory)
    if copy := quorum_log(release, directory):
        clone(copy)
    write_private(path, renamed_nodes(text, release.servers))


def renamed_nodes(text: str, pods: Pods) -> str:
    """A nodes.conf without addresses, which the agent supplies. Every pod of a release derives the same new IDs."""

    def renamed(found: re.Match[str]) -> str:
        return hashlib.sha256(f"{found[0]} {pods.pattern}".encode()).hexdigest()[:40]

    lines = []
    for words in (line.split(" ") for line in NODE_ID.sub(renamed, text).splitlines()):
        if len(words) >= NODE_FIELDS and words[0] != "vars":
            hostname, *fields = words[1].partition(",")[2].split(",")
            ordinal = re.match(r"[^.]*-(\d{1,6})(\.|$)", hostname)
            hostname = pods.pattern.replace("{}", ordinal[1]) if ordinal else ""
            words[1] = ",".join(
                [":0@0", hostname, *(each for each in fields if each.startswith("shard-id="))]
            )
            flags = [flag for flag in words[2].split(",") if flag not in ("fail", "fail?", "noaddr")]
            words[2] = ",".join(flags if "myself" in flags else [*flags, "noaddr"])
        lines.append(" ".join(words) + "\n")
    return "".join(lines)
