"""The programs that a test may lack. Wherever one turns out to be absent, the test is skipped with its name.

A test needs no check of its own: conftest.py recognizes ServerAbsent, also in the traceback of a child process that
an assertion quotes, and the failure to start one of OPTIONAL. `require` is for programs that a shell would start.
"""

from __future__ import annotations

import re
import shutil

from support.servers import ServerAbsent

# tools/without-peers hides these.
OPTIONAL = (
    "redis-.*|valkey-.*|chromium.*|prometheus|promtool|node|npm|dnsmasq|nft|haproxy|sshd|strace|micromamba"
    "|ip|unshare|ssh|ssh-keygen|openssl|helm|kubectl|systemd-analyze|curl|jq|zsh|fish|man"
)


def require(*programs: str) -> None:
    for program in programs:
        if shutil.which(program) is None:
            raise ServerAbsent(program)


def absent_program(error: BaseException) -> str:
    """The program whose absence caused an error; empty if it has another cause."""
    if isinstance(error, ServerAbsent):
        return str(error)
    if isinstance(error, FileNotFoundError) and re.fullmatch(OPTIONAL, str(error.filename)):
        return "" if shutil.which(error.filename) else str(error.filename)
    found = re.search(r"support\.servers\.ServerAbsent: ([\w.-]+)", str(error))
    return found[1] if found and isinstance(error, AssertionError) else ""
