"""`gossamer quorum clone`: prepares copies of members' directories to start a new group.

Owns the checks across the copies, and the report. It contacts no server; member_copy.py changes the files.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

from gossamer.base.event_log import EventLog
from gossamer.engine.dispatch.shared_changes import USER
from gossamer.ops.admin.member_copy import COPY_AGAIN, LocalFiles, MemberCopy
from gossamer.ops.common.guard import check_change, record_change
from gossamer.ops.common.session import Session, Stop
from gossamer.replication.group.kept_state import kept_file
from gossamer.replication.group.shared_file import SharedFile
from gossamer.replication.group.shared_state import KEPT, SharedState, with_prefix
from gossamer.replication.quorum.messages import MalformedMessage
from gossamer.replication.quorum.state_file import SHARING_MARK


def run_clone(session: Session, paths: Sequence[str], keeps_settings: bool = False) -> int:
    copies = list({os.path.realpath(copy.manifest_path): copy for copy in map(MemberCopy, paths)}.values())
    with ExitStack() as locks:
        for copy in copies:
            locks.enter_context(copy.locked())
        for copy in copies:
            copy.inspect()
            if copy.is_of_cluster:
                raise Stop(
                    f"[ERR] {copy.name} belongs to a cluster node. Create a new cluster, and copy the data into it "
                    "with `gossamer restore`."
                )
        if len({copy.position.group for copy in copies}) > 1:
            groups = ", ".join(f"{copy.name} of {copy.position.group.decode()}" for copy in copies)
            raise Stop(f"[ERR] These are copies of different groups: {groups}.")
        report(session, copies)
        kept_state = b""
        if keeps_settings:
            kept_state = latest_state(session, copies)
        else:
            report_dropped(session, copies)
        check_change(f"clone {', '.join(copy.name for copy in copies)}", is_deferred=True)
        if not session.accepts("Are these copies, and not the members' own directories?"):
            return 1
        record_change()
        for copy in copies:
            copy.clone(kept_state)
    session.print_line(
        f"[OK] Cloned and verified: {', '.join(copy.name for copy in copies)}. Start the servers with the new group's "
        "addresses in group-members. It takes the data of the most recent copy."
    )
    return 0


def report(session: Session, copies: Sequence[MemberCopy]) -> None:
    described = []
    for copy in copies:
        at = copy.position
        group = at.group.decode()
        state = "already cloned" if copy.is_cloned else f"members {', '.join(copy.addresses)}"
        session.print_line(f"{copy.name}: group {group} at term {at.term}, offset {at.offset}; {state}")
        lacks_writes = copy.lacks_writes()
        if lacks_writes or copy.torn:
            session.print_line(
                "    It ends before the member's last write, as a copy made during writes does."
            )
        described.append(
            {"directory": copy.name, "group": group, "term": at.term, "offset": at.offset}
            | {"was_cloned": copy.is_cloned, "lacks_writes": lacks_writes}
        )
    session.document["copies"] = described


def report_dropped(session: Session, copies: Sequence[MemberCopy]) -> None:
    users = sorted({name for copy in copies for name in shared_users(session, copy)})
    session.document["dropped_users"] = users
    session.print_line(
        f"The original's member keys, shared settings, users and passwords are removed{':' if users else '.'} "
        f"{', '.join(users)}".rstrip()
    )
    session.print_line(
        "[WARNING] The new group has only the users and passwords in its own configuration and ACL files. "
        "If you have copied those too, change them. To move a group, use --keep-settings."
    )


def report_kept(session: Session, copy: MemberCopy, state: SharedState) -> None:
    users, number = users_in(state), state.version.number
    session.document |= {"dropped_users": [], "kept_users": users, "kept_version": number}
    session.print_line(
        f"The shared settings, scripts, users and passwords of {copy.name} (version {number}) are kept: "
        f"{', '.join(users)}. The original's member keys are removed."
    )
    session.print_line(
        "The new group takes the latest version among all its copies, instead of the values in its configuration files."
    )


def users_in(state: SharedState) -> list[str]:
    names = [key.removeprefix(USER) for key in with_prefix(state.entries, USER)]
    return sorted(name.decode(errors="backslashreplace") for name in names)


def shared_file_of(copy: MemberCopy) -> SharedFile:
    return SharedFile(LocalFiles(), copy.shared_file, EventLog(), SharedState())


def shared_users(session: Session, copy: MemberCopy) -> list[str]:
    file = shared_file_of(copy)
    try:
        file.load()
    except MalformedMessage as error:
        session.print_line(
            f"*** The list of users may be incomplete, because {file.name} is damaged: {error}"
        )
    return users_in(file.state)


def file_to_keep(copy: MemberCopy) -> SharedFile:
    """Raises Stop. A damaged file may have lost the revocation of a password."""
    file = shared_file_of(copy)
    if os.path.islink(file.name):
        raise Stop(
            f"[ERR] {file.name} is a link, and may be the original's. Copy the file itself, as with `cp -rL`."
        )
    try:
        file.load()
    except MalformedMessage as error:
        raise Stop(f"[ERR] {file.name} is damaged: {error}. {COPY_AGAIN}") from None
    if file.own.get(b"damaged") == b"1":
        raise Stop(f"[ERR] {file.name} was damaged, and its member had not repaired it. {COPY_AGAIN}")
    return file


def is_current(copy: MemberCopy, file: SharedFile) -> bool:
    """Not if the state is another group's, or its member would discard it (`SharedCopy.discard_if_outdated`)."""
    version, synced = file.state.version, Path(f"{copy.state_file}-synced")
    if version.group.removeprefix(KEPT) != copy.position.group:
        return False
    has_run_unshared = file.expects_mark and synced.exists() and SHARING_MARK not in synced.read_bytes()
    return version.is_kept() or not has_run_unshared or version.term >= copy.position.term


def latest_state(session: Session, copies: Sequence[MemberCopy]) -> bytes:
    """Report the latest shared state among the copies, and return the file that each of them gets. Raises Stop."""
    files = {copy: file_to_keep(copy) for copy in copies}
    versions = {copy: file.state.version for copy, file in files.items()}
    usable = [copy for copy in copies if is_current(copy, files[copy])]
    if not usable:
        raise Stop(
            f"[ERR] No users and settings of this group are in {', '.join(copy.name for copy in copies)}: its members "
            "did not share them, or an earlier run without --keep-settings has removed them. Copy a member's "
            "directory again, or omit the option to use those of the configuration files."
        )
    latest = max(usable, key=lambda copy: (versions[copy].term, versions[copy].number))
    file = files[latest]
    report_kept(session, latest, file.state)
    return kept_file(file.state, file.own.get(b"keys", b"").split())
