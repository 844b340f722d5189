"""Declares the subcommands of `gossamer config`. The work is done in `ops/admin/config*.py`."""

from __future__ import annotations

import os
import re
from functools import partial
from typing import Final

from gossamer.base.compat import COMPATS
from gossamer.base.errors import ConfigError
from gossamer.cli.connection import DEFAULT_TARGET, DISCOVERY, TARGET_HELP, target_of
from gossamer.cli.options import Arguments, Means, Option, UsageError, flag
from gossamer.cli.session import WAIT, session_of
from gossamer.cli.subcommand import Subcommand, Writes
from gossamer.cli.suggestions import suggestion
from gossamer.cli.values import size_bytes
from gossamer.config.directives import DIRECTIVES
from gossamer.config.kinds import Choice, Number, YesNo
from gossamer.ops.admin.config import run_diff, run_get, run_set
from gossamer.ops.common.targets import has_target_form


def directive_names() -> list[str]:
    return [name for each in DIRECTIVES for name in (each.name, each.alias) if name]


def target_and_patterns(arguments: Arguments) -> tuple[str, list[str]]:
    """The target may be left out if the first word cannot be a host: a glob, or a directive that stands alone."""
    first, *others = arguments.operands
    if not has_target_form(first) and "/" not in first:
        is_directive = first.lower() in directive_names()
        if re.search(r"[*?]|.\[", first) or (is_directive and not others):
            return DEFAULT_TARGET, arguments.operands
        if is_directive:
            arguments.warn(
                f"{first} is taken as a host name; name the target first, such as {DEFAULT_TARGET}"
            )
    if not others:
        hint = suggestion(first, directive_names()) or "; give both TARGET and PATTERN"
        raise UsageError(f"the only argument is not a known directive{hint}")
    return first, others


def config_get(arguments: Arguments) -> int:
    word, patterns = target_and_patterns(arguments)
    return run_get(session_of(arguments), target_of(arguments, word), patterns)


def plain_value(name: str, value: str) -> str:
    """Servers do not read a size as the tools print it, such as `1.2 GiB`. Their own forms are left to them."""
    is_size = re.search(r"(memory|memory-clients|-size|-limit|-len|-bytes)$", name.lower())
    is_printed = re.fullmatch(
        r"[0-9]+(,[0-9]{3})*(\.[0-9]+)?(?i: ?[KMGT]iB| [KMGT]B| bytes?)|[0-9]+\.[0-9]+([KMGT]|(?i:[KMGT]B))",
        value,
    )
    return str(size_bytes(value)) if is_size and is_printed else value


def check_pairs(target: str, names: list[str], values: list[str]) -> None:
    """Raise UsageError unless names and values alternate. An unknown word is not repeated: it may be a password."""
    known = directive_names()
    first = re.split(r"[=\s]", target.lower())[0]
    if first in known and (len(names) != len(values) or first != target.lower()):
        raise UsageError(f"name the target before {first}, such as {DEFAULT_TARGET}")
    if any(re.search(r"[=:\s]", name) for name in names):
        raise UsageError("give each name and its value as two arguments, as in: maxmemory 2gb")
    if len(names) != len(values):
        if names[-1].lower() in known:
            raise UsageError(f"{names[-1]} has no value")
        hint = suggestion(names[-1], known) or "; put a value with spaces in quotes, as in '100 mb'"
        raise UsageError(f"the last argument is no known directive, and has no value{hint}")


def doubt_about_value(name: str, value: str) -> str:
    """A warning if no known release accepts a number or a choice. The server decides: it may be a later one."""
    problem = ""
    for directive in DIRECTIVES:
        if name in (directive.name, directive.alias) and isinstance(directive, (Choice, Number, YesNo)):
            for compat in COMPATS:
                try:
                    directive.parse(os.fsencode(value).split(), directive.default, compat)
                    return ""
                except ConfigError as error:
                    problem = str(error)
            if isinstance(directive, Choice):
                choices = [word.decode() for word, _ in directive.choices]
                problem = f"the choices on Gossamer are {', '.join(choices)}{suggestion(value, choices)}"
    return problem and f"the server will probably refuse this value of {name}: {problem}"


def config_set(arguments: Arguments) -> int:
    names, values = arguments.settings[::2], arguments.settings[1::2]
    check_pairs(arguments.target, names, values)
    wanted = {name.lower(): plain_value(name, value) for name, value in zip(names, values, strict=True)}
    if len(wanted) != len(names):
        raise UsageError("a directive is given twice")
    for name, value in wanted.items():
        if doubt := doubt_about_value(name, value):
            arguments.warn(doubt)
    target = target_of(arguments, arguments.target, writes=True)
    return run_set(session_of(arguments), target, wanted, arguments.allows_eviction, arguments.allows_unsaved)


def config_diff(arguments: Arguments) -> int:
    targets = [target_of(arguments, text) for text in arguments.targets]
    return run_diff(session_of(arguments), targets, arguments.all)


def config_apply(arguments: Arguments) -> int:
    from gossamer.cli.config_file import read_wanted
    from gossamer.ops.admin.config_apply import run_apply

    if arguments.aclfile and arguments.file.lower().endswith(".acl"):
        raise UsageError("--aclfile needs a configuration file, and FILE is an ACL file")
    target = target_of(arguments, arguments.target, writes=True)
    read_file = partial(read_wanted, arguments.file, arguments.aclfile)
    return run_apply(
        session_of(arguments), target, read_file, arguments.remove_password, arguments.allows_eviction
    )


TARGET: Final = Option("target", means=Means.SERVER, help=TARGET_HELP)
ALLOW_EVICTION: Final = flag(
    "--allow-eviction",
    dest="allows_eviction",
    help="continue although the new settings make a server evict all its keys",
    harmless=True,
)
READS: Final = f"{DISCOVERY} config|get"
SUBCOMMANDS: Final = (
    Subcommand(
        "config get",
        "print directives of all servers of a system, with passwords hidden",
        config_get,
        [
            Option(
                "operands",
                means=Means.SERVER,
                metavar="[TARGET] PATTERN",
                nargs="+",
                help=f"{TARGET_HELP} (default: {DEFAULT_TARGET}); then names such as maxmemory or 'repl-*'",
            ),
        ],
        Writes.NOTHING,
        ["gossamer config get @orders 'maxmemory*'"],
        needs=READS,
    ),
    Subcommand(
        "config set",
        "change directives on all servers or none, and in their configuration files",
        config_set,
        [
            TARGET,
            Option("settings", metavar="NAME VALUE", nargs="+", help="directives and their new values"),
            ALLOW_EVICTION,
            flag(
                "--allow-unsaved",
                dest="allows_unsaved",
                help="succeed although a server has no configuration file",
                harmless=True,
            ),
            WAIT,
        ],
        Writes.SERVERS,
        ["gossamer config set @orders maxmemory 2gb appendonly yes"],
        needs=f"{READS} config|set config|rewrite acl|users",
        details="`appendonly yes` waits until the append-only file holds all keys. `group-members` also sets the "
        "directive on the listed servers that are not replicas yet, and waits until all are members. Certificate files "
        "are reloaded even if their paths are unchanged.",
    ),
    Subcommand(
        "config apply",
        "make a group's users and shared settings equal to those of a file",
        config_apply,
        [
            TARGET,
            Option(
                "file", help="a member's configuration file; or a file of `user` lines, for the users alone"
            ),
            Option("--aclfile", metavar="PATH", default="", help="read this in place of the file's aclfile"),
            flag("--remove-password", help="accept a file that gives full access without a password"),
            ALLOW_EVICTION,
            WAIT,
        ],
        Writes.SERVERS,
        [
            "gossamer config apply @orders redis.conf --dry-run",
            "gossamer config apply @orders users.acl --yes",
        ],
        needs=f"{READS} config|set acl|list acl|setuser acl|deluser ft.config multi exec discard replconf|group-file",
        details="Shows who gains and loses access, and checks every member afterwards. Users that the file lacks are "
        "deleted, and shared directives that it lacks get their defaults. Each member's own directives, such as port, "
        "are not changed, nor are its files.",
    ),
    Subcommand(
        "config diff",
        "show where servers differ from each other, and a group from its members' files",
        config_diff,
        [
            Option("targets", means=Means.SERVER, metavar="TARGET", nargs="+", help=TARGET_HELP),
            flag("--all", help="include per-server directives: ports, files, addresses"),
        ],
        Writes.NOTHING,
        ["gossamer config diff @orders @staging"],
        needs=READS,
        exit_status="0 equal; 1 a server does not answer; 2 usage error; 3 they differ",
    ),
)
