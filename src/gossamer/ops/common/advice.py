"""Adds the user's TLS settings, login and jump host to the commands that a tool recommends. Never adds a password."""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from gossamer.ops.common.commands import Command
from gossamer.ops.common.targets import PASSWORD_VARIABLE, Access, Target

# In backticks, or indented on a line of its own. The server follows the subcommand.
COMMAND: Final = re.compile(
    r"(?m)(?P<start>(?:`|^ +)gossamer\s(?P<tool>[a-z]+)(?: [a-z][a-z-]*)? )"
    r"(?P<server>-h (?P<host>\S+) -p (?P<port>\d+)|-s [^\s`]+|'?[\w.:\[\]-]+:\d+'?)(?P<rest>(?: [^`\n]*)?)(?=`|$)"
)


@dataclass(frozen=True)
class CommandPrinter:
    """Writes a command as the user types it, with the options by which the user has connected."""

    targets: Sequence[Target] = ()

    def line(self, command: Command, system: str = "") -> str:
        """`system` is the name of the target that the command's server belongs to."""
        return command.line()

    def quoted(self, command: Command, system: str = "") -> str:
        """The command for use within a sentence."""
        return f"`{self.line(command, system)}`"


PLAIN_PRINTER: Final = CommandPrinter()


def connection_words(access: Access, address: str) -> list[str]:
    """The options that connect to this server in the same way, except for the password."""
    values = {"--user": access.user, "--via": access.via}
    flags: dict[str, bool] = {}
    if (tls := access.tls) is not None:
        names = {str(each): name for each, name in tls.accepted_names.copy().items()}
        flags = {"--tls": True, "--insecure": not tls.verifies}
        flags["--verify-hostname"] = tls.verifies and tls.verifies_hostname
        values |= {
            "--cacert": tls.ca_file,
            "--cacertdir": tls.ca_directory,
            "--cert": tls.cert_file,
            "--tls-key": tls.key_file,
            "--sni": names.get(address, tls.server_name),
            "--tls-ciphers": tls.ciphers,
            "--tls-ciphersuites": tls.cipher_suites,
        }
    return [name for name in flags if flags[name]] + [
        word for pair in values.items() if pair[1] for word in pair
    ]


def with_connection(text: str, targets: Sequence[Target], password_file: str, has_options: bool) -> str:
    """`has_options`: the command line has connection options, so @NAME alone would not be enough."""

    def completed(found: re.Match[str]) -> str:
        start, server, rest = found["start"], found["server"], found["rest"]
        address = f"{found['host']}:{found['port']}" if found["host"] else server.strip("'")
        target = targets[0]
        access = target.access
        words = connection_words(access, address)
        if access.password not in ("", os.environ.get(PASSWORD_VARIABLE)):
            words += ["--password-file", password_file] if os.path.isfile(password_file) else ["--askpass"]
        if not words or any(each.access != access for each in targets):
            return found[0]
        is_entry = list(map(str, target.seeds)) == [address] and not (target.sentinel_name or target.database)
        if target.name and is_entry and not has_options and not re.search(r":\d", rest):
            return f"{start}{shlex.quote(str(target))}{rest}"
        if found["tool"] == "cli":
            return f"{start}{server} {shlex.join(words)}{rest}"
        return f"{found[0]} {shlex.join(words)}"

    return COMMAND.sub(completed, text)
