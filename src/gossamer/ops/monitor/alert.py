"""One thing that is wrong, as `gossamer stat` and `gossamer doctor` report it."""

from __future__ import annotations

import shlex
from dataclasses import dataclass, field
from typing import Final

from gossamer.ops.monitor.steps import SAVE_FIRST, Step, as_paragraph, in_order

CRITICAL: Final = "critical"
WARNING: Final = "warning"
NOTICE: Final = "notice"
SEVERITIES: Final = (CRITICAL, WARNING, NOTICE)
PLAIN: Final = frozenset(range(32, 127)) - frozenset(b"`'\\")


@dataclass(frozen=True)
class Alert:
    """All texts are one printable line. A reading has at most one alert for each `kind` and `where`."""

    severity: str
    kind: str  # an identifier for programs and for --ignore
    where: str  # a server's address, or a system's name
    text: str  # what is wrong
    why: str  # the evidence and the cause
    since: float = 0.0  # in seconds since the epoch; if a rule leaves it 0, when the alert was first seen
    who: str = ""  # the command, key, user or client address that causes it, if that is known
    remedy: str = field(default="", init=False)  # the steps as one paragraph; commands are in backticks
    explains: tuple[str, ...] = ()  # error codes, such as OOM, that need no alert of their own in its system
    leads_to: tuple[str, ...] = ()  # the kinds of its consequences, which are listed after it in its system
    is_lower_bound: bool = False  # it may have begun before `since`
    steps: tuple[Step, ...] = ()  # how to repair this fault alone
    precautions: tuple[Step, ...] = ()  # save the data that another fault endangers

    def __post_init__(self) -> None:
        object.__setattr__(self, "steps", in_order(self.steps))
        remedy = as_paragraph(self.steps)
        object.__setattr__(
            self, "remedy", f"{SAVE_FIRST} {remedy}" if self.precautions and remedy else remedy
        )


def typed(*words: object) -> str:
    """A `gossamer` command for a remedy: in backticks, and quoted for a shell."""
    return f"`gossamer {' '.join(map(shell_word, map(str, words)))}`"


def cli_command(address: str, *words: object) -> str:
    """The `gossamer cli` command that sends a request to the server at this address."""
    host, _, port = address.rpartition(":")
    is_tcp = host and port.isdecimal() and "/" not in host
    return typed("cli", *(("-h", host.strip("[]"), "-p", port) if is_tcp else ("-s", address)), *words)


def shell_word(text: str) -> str:
    """Text from a server, as one word of a shell. It contains no backtick and no control character."""
    if text.isprintable() and "`" not in text:
        return shlex.quote(text)
    raw = text.encode("utf-8", "surrogateescape")
    return "$'" + "".join(chr(byte) if byte in PLAIN else f"\\x{byte:02x}" for byte in raw) + "'"
