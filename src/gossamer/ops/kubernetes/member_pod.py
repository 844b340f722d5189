"""The pod of a member of a self-electing group, and the conversion of a Sentinel release to such a group.

The members found the group, elect the primary and hand over by themselves (docs/design/group.md). The pod gives its
server the list of members, and reports whether it can serve clients.
"""

from __future__ import annotations

import json
from typing import Final

from gossamer.ops.admin.config import run_set
from gossamer.ops.admin.group_members import GROUP_MEMBERS
from gossamer.ops.common import runtime
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.group_links import BrokenLink, broken_links
from gossamer.ops.common.parallel import in_parallel
from gossamer.ops.common.quorum import QuorumStatus
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.session import Session, SessionOptions
from gossamer.ops.common.stalls import StatusLog
from gossamer.ops.common.targets import Address, Target
from gossamer.ops.common.waiting import attempts
from gossamer.ops.kubernetes.config_files import Directive
from gossamer.ops.kubernetes.copied_volume import USERS_FILE
from gossamer.ops.kubernetes.credentials import Credentials, Users
from gossamer.ops.kubernetes.decisions import should_delay_stop
from gossamer.ops.kubernetes.release import Release, connect, log
from gossamer.ops.kubernetes.server_pod import MEMBER_MARK, ServerPod
from gossamer.ops.kubernetes.supervisor import LINGER_S, TICK_S, write_private
from gossamer.resp.reply_reader import ErrorReply

ELECTION_S: Final = 4.0  # a member without a primary stays ready for this long, and its clients wait
CONVERT_WAIT_S: Final = 240.0


def member_list(release: Release) -> str:
    return ",".join(map(str, release.server_addresses()))


class MemberPod(ServerPod):
    """A server with `group-members`."""

    members = ""  # the list that the server has now
    has_joined = False
    served_s = 0.0  # when it last had a primary

    def directives(self) -> list[Directive]:
        self.members = member_list(self.release)
        return [(GROUP_MEMBERS, self.members)]

    def kept_users(self) -> Users:
        """The group keeps its users, so a pod must remember which ones it has added, to remove them later."""
        try:
            return dict(json.loads((self.pod.data_directory / USERS_FILE).read_bytes()))
        except FileNotFoundError:
            return {}
        except (ValueError, TypeError) as error:
            self.log_problem(
                f"{USERS_FILE} is damaged ({error}): check ACL USERS for users that you have removed"
            )
            return {}

    def follow_configuration(self) -> None:
        if self.users != self.kept_users():
            write_private(self.pod.data_directory / USERS_FILE, json.dumps(self.users))
        if (wanted := member_list(self.release)) != self.members:
            self.call("CONFIG", "SET", GROUP_MEMBERS, wanted)
            self.members = wanted
            log(f"the group now lists {number_of(self.release.number('servers'), 'member')}")

    def others(self) -> list[Address]:
        return [address for address in self.release.server_addresses() if address.host != self.pod.name]

    def check(self) -> str:
        status = status_of(self, "replication", "persistence")
        quorum = status.quorum
        if status.is_loading:
            return "loading"
        is_following = quorum.is_following and quorum.is_member and status.is_in_sync
        if quorum.is_serving or (is_following and not isinstance(self.call("PING"), ErrorReply)):
            self.served_s = runtime.monotonic()
        elif not self.has_joined or runtime.monotonic() - self.served_s > ELECTION_S:
            return quorum.problem or str(status.recovery or "not in sync with a primary")
        if quorum.is_serving:
            self.remove_members()
        if not self.has_joined:
            # Otherwise a rolling update would stop the next pod while DNS caches still have this pod's old address.
            if links := self.broken_links(quorum):
                return "; ".join(map(str, links))
            (self.pod.data_directory / MEMBER_MARK).touch()
            self.has_joined = True
        return ""

    def broken_links(self, own: QuorumStatus) -> list[BrokenLink]:
        """Those between this member and the others that run, in either direction."""
        others, me = self.others(), str(own.own_address)
        answers = zip(others, in_parallel(self.quorum_at, others), strict=True)
        servers = {str(address): each for address, each in answers if each and each.is_self_electing}
        return [link for link in broken_links({me: own, **servers}) if me in (link.source, link.target)]

    def quorum_at(self, other: Address) -> QuorumStatus | None:
        try:
            with connect(other, self.credentials.access()) as connection:
                return status_of(connection, "replication").quorum
        except Unreachable, Refused:
            return None

    def drain(self, end_s: float) -> None:
        runtime.sleep(
            min(LINGER_S, self.pod.stop_within_s)
        )  # until the Service sends no more connections here
        log_reason = StatusLog(log)
        for _ in attempts(end_s - runtime.monotonic(), TICK_S):
            if not should_delay_stop(self.me(), self.observer.servers(self.others())):
                return
            log_reason("waiting for another member to be in sync, or the group would lose its majority")


def convert(release: Release, listens_as_sentinel: bool) -> int:
    """Make the running servers of a Sentinel release a group. Raises Stop, Unreachable and Refused."""
    access = Credentials(release).access()
    session = Session(SessionOptions(yes=True, wait_s=CONVERT_WAIT_S, extends_wait=True))
    wanted = {"group-name": release.group(), GROUP_MEMBERS: member_list(release)}
    if listens_as_sentinel:  # the Sentinels' Service leads here before the pods restart
        wanted["group-sentinel-port"] = str(release.sentinels.port)
    return run_set(session, Target(tuple(release.server_addresses()), access), wanted)
