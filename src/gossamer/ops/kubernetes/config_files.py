"""The configuration files that a pod writes before it starts its server or Sentinel. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from gossamer.base.quoting import quote_if_needed
from gossamer.ops.common.targets import Tls
from gossamer.ops.kubernetes.release import ReleaseError, words_of

RESERVED: Final = frozenset(
    """requirepass masterauth masteruser primaryauth primaryuser aclfile replicaof slaveof port tls-port daemonize
    dir replica-priority slave-priority""".split()
)
SENTINEL_STATE: Final = ("myid", "current-epoch")
GROUP_STATE: Final = ("config-epoch", "leader-epoch", "known-replica", "known-slave", "known-sentinel")

Directive = Sequence[str | int]


def lines(directives: Iterable[Directive]) -> str:
    def spell(word: str | int) -> str:
        return quote_if_needed(str(word).encode("utf-8", "surrogateescape")).decode()

    return "".join(" ".join(map(spell, words)) + "\n" for words in directives)


def checked(text: str, file: str, own: Sequence[Directive]) -> str:
    """Check and return the user's directives. Raises ReleaseError for one that the pod would override."""
    for words in filter(None, map(words_of, text.split("\n"))):
        name = words[0].lower()
        if name in RESERVED and [name, *words[1:]] not in [list(map(str, each)) for each in own]:
            raise ReleaseError(f"{file}: `{name}` is set by the pod; remove it")
    return text.rstrip("\n") + "\n"


def tls_files(tls: Tls) -> list[Directive]:
    return [
        ("tls-cert-file", tls.cert_file),
        ("tls-key-file", tls.key_file),
        ("tls-ca-cert-file", tls.ca_file),
    ]


def listening(port: int, tls: Tls | None) -> list[Directive]:
    if tls is None:
        return [("port", port)]
    return [("port", 0), ("tls-port", port), *tls_files(tls), ("tls-replication", "yes")]


def server_file(defaults: Sequence[Directive], template: str, own: Sequence[Directive]) -> str:
    return lines(defaults) + checked(template, "server.conf", own) + lines(own)


def sentinel_state(previous: str, group: str) -> tuple[str, list[Directive]]:
    """From a Sentinel's previous file: the primary, and the lines for the Sentinel's ID, epochs and known instances."""
    primary = ""
    state: list[Directive] = []
    for words in map(words_of, previous.split("\n")):
        if len(words) < 3 or words[0] != "sentinel":
            continue
        if words[1] == "monitor" and words[2] == group:
            primary = words[3]
        elif words[1] in SENTINEL_STATE or (words[1] in GROUP_STATE and words[2] == group):
            state.append(words)
    return primary, state


def sentinel_file(template: str, primary: str, own: Sequence[Directive]) -> str:
    def with_primary(line: str) -> str:
        words = words_of(line)
        is_monitor = [word.lower() for word in words[:2]] == ["sentinel", "monitor"]
        return (
            lines([[primary if word == "PRIMARY" else word for word in words]]) if is_monitor else line + "\n"
        )

    return "".join(map(with_primary, checked(template, "sentinel.conf", own).split("\n")[:-1])) + lines(own)
