"""Keeps a running pod's ACL users equal to the Secret, and chooses the password with which it logs in to its peers.

A changed Secret reaches the pods at different times. So a pod accepts a new password at once, but uses it only when
all peers that answer accept it too. Until then, and for a while after, the old password stays valid for the
release's own user: the ACL user with which the pods of one Helm release log in to each other.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.client import Connection, Refused, Unreachable, pairs, text_of
from gossamer.ops.common.parallel import in_parallel
from gossamer.ops.common.targets import PASSWORD_VARIABLE, Access, Address
from gossamer.ops.kubernetes.release import Release, ReleaseError, connect, log

PREVIOUS: Final = "_PREVIOUS"  # suffix of the Secret key that holds an old, still valid password
RETIRE_AFTER_S: Final = 300.0  # the kubelet updates a mounted Secret within about 90 s
EVERYTHING: Final = ("~*", "&*", "+@all")
# The ACL rules of an application's user on a Sentinel. Its normal rules name commands that a Sentinel lacks.
DISCOVERY: Final = (
    "&* +auth +hello +ping +role +subscribe +psubscribe +unsubscribe +punsubscribe +client|setname "
    "+sentinel|get-master-addr-by-name +sentinel|master +sentinel|masters +sentinel|replicas +sentinel|slaves "
    "+sentinel|sentinels"
)

Users = dict[str, list[str]]  # ACL rules by user name


def login_rules(passwords: Sequence[str]) -> list[str]:
    digests = {hashlib.sha256(each.encode("utf-8", "surrogateescape")).hexdigest() for each in passwords}
    return ["on", *(f"#{digest}" for digest in sorted(digests))]


def rule_words(rules: str) -> list[str]:
    """Split ACL rules at blanks. A rule cannot contain a blank, so quotes are ordinary characters."""
    return re.findall(r"\S+", rules, re.ASCII)


class Credentials:
    """The passwords of one pod."""

    def __init__(self, release: Release) -> None:
        self.release = release
        self.outgoing = self.passwords(PASSWORD_VARIABLE)[0]
        self.seen_s: dict[str, float] = {}  # when each password was last in the Secret, or in use
        self.lacking = ""  # names a user without a password

    def passwords(self, key: str) -> list[str]:
        """The current password, and the previous one if there is one."""
        found = [self.release.secret(key), self.release.secret(key + PREVIOUS)]
        if not found[0]:
            raise ReleaseError(f"the Secret has no value for {key}")
        return [password for password in found if password]

    def own_passwords(self) -> list[str]:
        """The valid passwords of the release's own user, the newest first."""
        now_s = runtime.monotonic()
        listed = [*self.passwords(PASSWORD_VARIABLE), self.outgoing]
        self.seen_s = {each: at_s for each, at_s in self.seen_s.items() if now_s - at_s < RETIRE_AFTER_S}
        self.seen_s.update(dict.fromkeys(listed, now_s))
        return list(dict.fromkeys([*listed, *self.seen_s]))

    def users(self, is_sentinel: bool, applied: Users) -> Users:
        """The users as they should be. One without a password in the Secret stays as it is in `applied`."""
        self.lacking = ""
        users = {
            "default": [*login_rules(self.passwords(PASSWORD_VARIABLE)), *EVERYTHING],
            self.release.user: [*login_rules(self.own_passwords()), *EVERYTHING],
        }
        for name, rules in self.release.setting("users").items():
            if name in users:
                raise ReleaseError(f"the user name {name} is reserved")
            try:
                login = login_rules(self.passwords(f"USER_{name}"))
            except ReleaseError as error:
                self.lacking = str(error)
                users |= {name: applied[name]} if name in applied else {}
            else:
                users[name] = [*login, *rule_words(DISCOVERY if is_sentinel else rules)]
        return users

    def access(self) -> Access:
        return self.release.access(self.outgoing)

    def is_current(self) -> bool:
        return self.outgoing == self.passwords(PASSWORD_VARIABLE)[0]

    def negotiate(self, peers: Sequence[Address]) -> str:
        """Use the newest password that all answering peers accept.

        If there is none, returns the peers that refuse.
        """
        problem = ""
        for password in self.own_passwords():
            refusals = in_parallel(partial(self.refuses, password=password), peers)
            names = [peer.host for peer, refuses in zip(peers, refusals, strict=True) if refuses]
            if not names:
                self.outgoing = password
                return ""
            problem = problem or f"the password is not accepted yet by {', '.join(names)}"
        return problem

    def refuses(self, peer: Address, password: str) -> bool:
        access = self.release.access(password)
        try:
            try:
                connect(peer, access).close()
            except Refused:
                with connect(peer, replace(access, user="")) as connection:
                    if connection.is_password_unused:  # nothing shows that it belongs to this release
                        return True
                    self.add_own_user(connection, password)
        except Refused:
            return True
        except Unreachable:
            pass
        return False

    def add_own_user(self, connection: Connection, password: str) -> None:
        """Add the release's user to a pod from the manifests of Gossamer 0.2.0, which has only the default user.

        A pod of another Helm release is left unchanged.
        """
        if connection.address.port == self.release.sentinels.port:
            pods, reply = self.release.sentinels, connection.call("SENTINEL", "CONFIG", "GET", "announce-ip")
        else:
            is_cluster = self.release.topology == "cluster"
            directive = "cluster-announce-hostname" if is_cluster else "replica-announce-ip"
            pods, reply = self.release.servers, connection.call("CONFIG", "GET", directive)
        name = text_of(next(iter(pairs(reply).values()), b""))
        if pods.ordinal(name) >= 0:
            connection.call("ACL", "SETUSER", self.release.user, *login_rules([password]), *EVERYTHING)
            log(f"added the user {self.release.user} to {name}")


def apply_users(connection: Connection, applied: Users, wanted: Users) -> str:
    """Change the server's users, and record each change in `applied`. Returns which rules were refused."""
    problem = ""
    for name in [name for name in applied if name not in wanted]:
        connection.call("ACL", "DELUSER", name)
        del applied[name]
        log(f"removed the user {name}")
    for name, rules in wanted.items():
        if applied.get(name) != rules:
            try:
                connection.call("ACL", "SETUSER", name, "reset", *rules)
            except Refused as error:
                if b"ACL SETUSER" not in error.error.message:
                    raise
                problem = f"the user {name} is not updated: {error}"
                continue
            applied[name] = rules
            log(f"updated the user {name}")
    return problem
