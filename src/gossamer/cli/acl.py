"""`gossamer acl`: the least-privileged user for a subcommand, from the commands that it declares."""

from __future__ import annotations

import re
import secrets
import sys
from collections.abc import Sequence
from typing import Final

from gossamer.cli.options import Arguments, Option, UsageError, flag
from gossamer.cli.runner import run
from gossamer.cli.subcommand import Subcommand, Writes
from gossamer.cli.suggestions import flags_of, suggestion
from gossamer.cli.tools import all_subcommands
from gossamer.ops.common.console import print_error

ON_SENTINELS: Final = (
    "info sentinel|master sentinel|masters sentinel|slaves sentinel|sentinels sentinel|get-master-addr-by-name "
    "sentinel|ckquorum sentinel|myid sentinel|info-cache"
)
HELLO_RULE: Final = "&__sentinel__:hello"
# Redis 7.0 refuses a rule that names CLIENT NO-TOUCH. So all of CLIENT is granted, minus these subcommands.
CLIENT_ADMINISTRATION: Final = [
    f"client|{name}" for name in "kill list no-evict pause unblock unpause".split()
]


def main(argv: list[str]) -> int:
    """Run `gossamer acl`. Options of the named subcommand (`acl restore --follow`) are passed on as positionals."""
    own = {"--help", "--", *(option.name for option in SUBCOMMANDS[0].options)} - {"--json"}
    if argv[:1] == ["--json"]:
        own.add("--json")
    elif "--json" in argv:
        print_error(
            "gossamer acl: note: --json counts as an option of the named subcommand, unless it comes first"
        )
    argv = [word[1:] if re.fullmatch("-[^-h]", word) else word for word in argv]
    return run(
        SUBCOMMANDS[0], [word if word.partition("=")[0] in own else word.removeprefix("--") for word in argv]
    )


def select(names: Sequence[str]) -> tuple[list[Subcommand], list[str]]:
    """The subcommands that `names` selects (one, or all of a group such as `cluster`), and the options that follow."""
    known = {name: each for name, each in all_subcommands().items() if each.needs}
    for length in (2, 1):
        if (name := " ".join(names[:length])) in known:
            return [known[name]], [("--" if option[1:] else "-") + option for option in names[length:]]
    group = [each for name, each in known.items() if [name.split()[0]] == names]
    group = [each for each in group if "acl|setuser" not in each.needs]  # that makes an administrator
    if not group:
        groups = [name.split()[0] for name in known]
        name = " ".join(names[:2]) if names[0] in groups else names[0]
        hint = suggestion(name, [*known, *groups, *flags_of(SUBCOMMANDS[0].options)])
        hint = hint or f"; choose from {', '.join(name for name in known if not known[name].is_alias)}"
        raise UsageError(f"no subcommand {name} logs in to servers{hint}")
    return group, []


def needs_of(names: Sequence[str]) -> list[str]:
    subcommands, flags = select(names)
    options = [option for each in subcommands for option in each.all_options()]
    for name in flags:
        if not any(name in option.flags for option in options):
            hint = suggestion(name, flags_of([*options, *SUBCOMMANDS[0].options]))
            raise UsageError(f"{subcommands[0].name} has no option {name.partition('=')[0]}{hint}")
    parts = [each.needs for each in subcommands]
    parts += [option.needs for option in options if not set(flags).isdisjoint(option.flags)]
    needs = " ".join(parts).split()
    others = {
        option.name for option in options if not all(covers(needs, each) for each in option.needs.split())
    }
    if others and sys.stderr.isatty():
        print_error(
            f"These options need more permissions; append those that you use: {' '.join(sorted(others))}"
        )
    return needs


def covers(needs: Sequence[str], command: str) -> bool:
    return command in needs or command.partition("|")[0] in needs


def rules_of(needs: Sequence[str]) -> str:
    """The ACL rules that grant `needs`. A subcommand is left out if its whole command is granted."""
    if "client|no-touch" in needs:
        needs = [*needs, "client", *(f"-{each}" for each in CLIENT_ADMINISTRATION if not covers(needs, each))]
    if "&*" in needs:  # servers refuse a channel rule after `&*`
        needs = [each for each in needs if each == "&*" or each[0] != "&"]
    kept = [each for each in dict.fromkeys(needs) if "|" not in each or each.partition("|")[0] not in needs]
    if "publish" in kept and HELLO_RULE in kept:  # the user may read that channel, but not publish on it
        kept = [*(each for each in kept if each != HELLO_RULE), f"(+subscribe {HELLO_RULE})"]
    return " ".join(each if each[0] in "&-(" else f"+{each}" for each in kept)


def protection_needs(needs: Sequence[str]) -> list[str]:
    """What a tool needs to keep the marks of BLESS with the keys that it reads or writes."""
    reads = ["info", "bless|get", "bless|scan"] if "dump" in needs or "@read" in needs else []
    return reads + (["bless|set"] if "restore" in needs else [])


def acl(arguments: Arguments) -> None:
    names = " ".join(arguments.subcommand).split()
    needs = needs_of(names)
    if arguments.sentinel:
        also = {"failover": "sentinel|failover", "client|list": "client|list"}
        needs = ON_SENTINELS.split() + [also[each] for each in also if each in needs]
    if arguments.bless:
        needs += protection_needs(needs)
    elif protection_needs(needs) and sys.stderr.isatty():
        print_error("Append --bless if keys are protected from eviction (Redis 8.12, Gossamer).")
    user = arguments.name or "-".join(["gossamer", *names])
    for word in (user, *arguments.allow):
        if not re.fullmatch(r"""[^\s"']+""", word):
            raise UsageError(f"names of users and commands have no spaces or quotes: {word}")
    password, rules = secrets.token_hex(24), f"~* resetchannels {rules_of(needs + arguments.allow)}"
    command = f"ACL SETUSER {user} on >{password} {rules}"
    arguments.outcome.document.update(user=user, password=password, rules=rules, command=command)
    if not arguments.json:  # the password does not belong on standard error
        print(command)


SUBCOMMANDS: Final = (
    Subcommand(
        "acl",
        "print the command that creates the least-privileged user for a subcommand",
        acl,
        [
            Option(
                "subcommand",
                nargs="+",
                help="such as stat or cluster check, followed by the options that you use",
            ),
            Option("--name", default="", help="the user's name", overridable=True),
            Option(
                "--allow",
                action="append",
                metavar="COMMAND",
                help="also allow this, for cli and cluster call; repeatable",
            ),
            flag(
                "--bless", help="also keep keys' protection from eviction; older servers refuse these rules"
            ),
            flag("--sentinel", help="print the user for the Sentinels instead"),
            flag("--json", help="print one JSON document; it must be the first argument"),
        ],
        Writes.NOTHING,
        ["gossamer acl backup", "gossamer acl restore --follow", "gossamer acl cluster call --allow dbsize"],
        details="The user gets a new random password. Run the printed command on every server.",
    ),
)
