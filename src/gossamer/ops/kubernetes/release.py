"""What a pod knows of its Helm release: the names of its peers, and the files of its ConfigMap and Secret.

The files are read at every use: Kubernetes replaces them in a running pod.
"""

from __future__ import annotations

import json
import re
import sys
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from gossamer.base.quoting import split_arguments
from gossamer.base.text_files import plain_text
from gossamer.ops.common import runtime
from gossamer.ops.common.client import Connection
from gossamer.ops.common.targets import Access, Address, Tls
from gossamer.ops.kubernetes.peer_sockets import PeerConnection

CONNECT_S: Final = 2.0  # short, because nothing answers at the cached address of a deleted pod
REPLY_S: Final = 5.0


class ReleaseError(Exception):
    """The ConfigMap or the Secret is not usable; the text says why."""


def log(text: str) -> None:
    sys.stdout.write(
        f"{time.strftime('%d %b %Y %H:%M:%S', time.localtime(runtime.unix_time()))} pod: {text}\n"
    )
    sys.stdout.flush()


def connect(address: Address, access: Access) -> Connection:
    connection = PeerConnection(address, access, CONNECT_S)
    connection.set_timeout(REPLY_S)
    return connection


@dataclass(frozen=True)
class Pods:
    """The pods of a StatefulSet. In `pattern`, `{}` stands for the ordinal: `redis-{}.redis-nodes.orders.svc`."""

    pattern: str
    port: int

    def ordinal(self, name: str) -> int:
        """The ordinal in a pod's name; -1 if the name does not belong to this StatefulSet."""
        found = re.fullmatch("([0-9]{1,6})".join(map(re.escape, self.pattern.split("{}"))), name)
        return int(found[1]) if found else -1

    def qualified(self, name: str) -> str:
        """Add the namespace to the name of one of these pods, which older files lack. Other names are unchanged."""
        whole = ".".join([name, *self.pattern.split(".")[2:]])
        return whole if self.ordinal(whole) >= 0 else name

    def has(self, name: str) -> bool:
        return self.ordinal(self.qualified(name)) >= 0

    def addresses(self, count: int) -> list[Address]:
        return [Address(self.pattern.replace("{}", str(ordinal)), self.port) for ordinal in range(count)]


@dataclass(frozen=True)
class Release:
    """The options that all pods of a release share."""

    topology: str  # standalone, group, sentinel or cluster
    user: str  # the ACL user for logins between pods; its name is unique, so another release's pods refuse it
    servers: Pods
    sentinels: Pods
    config_directory: Path
    secret_directory: Path
    tls_directory: Path | None
    status_port: int

    def setting(self, name: str) -> Any:
        """A field of pod.json."""
        path = self.config_directory / "pod.json"
        try:
            return json.loads(plain_text(path.read_bytes()))[name]
        except (ValueError, TypeError) as error:
            raise ReleaseError(f"{path} is not a valid JSON object: {error}") from None
        except KeyError:
            raise ReleaseError(f'{path} lacks "{name}"') from None

    def number(self, name: str) -> int:
        value = self.setting(name)
        if type(value) is not int or value < 0:
            raise ReleaseError(f'"{name}" in {self.config_directory / "pod.json"} must be a whole number')
        return value

    def server_addresses(self) -> list[Address]:
        return self.servers.addresses(self.number("servers"))

    def sentinel_addresses(self) -> list[Address]:
        return self.sentinels.addresses(self.number("sentinels"))

    def config_text(self, name: str) -> str:
        return plain_text((self.config_directory / name).read_bytes()).decode("utf-8", "surrogateescape")

    def group(self) -> str:
        """The name under which the Sentinels know the primary."""
        for words in map(words_of, self.config_text("sentinel.conf").split("\n")):
            if len(words) == 6 and [word.lower() for word in words[:2]] == ["sentinel", "monitor"]:
                return words[2]
        raise ReleaseError("sentinel.conf lacks the line `sentinel monitor NAME PRIMARY PORT QUORUM`")

    def durability(self) -> str:
        """The value of the `durability` directive in server.conf, or the one that a group implies."""
        if self.topology == "group":
            return "quorum"
        lines = map(words_of, self.config_text("server.conf").lower().split("\n"))
        return ["async", *(words[1] for words in lines if len(words) == 2 and words[0] == "durability")][-1]

    def secret(self, key: str) -> str:
        """The value of a key of the Secret, without the line end that `echo` adds; empty if there is none."""
        try:
            content = (self.secret_directory / key).read_bytes()
        except FileNotFoundError:
            return ""
        return content.rstrip(b"\r\n").decode("utf-8", "surrogateescape")

    def tls(self) -> Tls | None:
        if self.tls_directory is None:
            return None
        directory = self.tls_directory
        return Tls(str(directory / "ca.crt"), str(directory / "tls.crt"), str(directory / "tls.key"))

    def certificate(self) -> bytes:
        """The contents of the certificate and CA files, to detect a renewal."""
        tls = self.tls()
        try:
            return b"" if tls is None else Path(tls.cert_file).read_bytes() + Path(tls.ca_file).read_bytes()
        except FileNotFoundError as error:
            raise ReleaseError(f"the TLS Secret lacks the key {Path(error.filename).name}") from None

    def access(self, password: str) -> Access:
        return Access(self.user, password, self.tls())


def words_of(line: str) -> list[str]:
    """The words of a line of a configuration file; none for a comment or a malformed line."""
    words = (
        None if line.lstrip().startswith("#") else split_arguments(line.encode("utf-8", "surrogateescape"))
    )
    return [word.decode("utf-8", "surrogateescape") for word in words or []]
