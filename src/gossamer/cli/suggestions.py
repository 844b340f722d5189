"""The messages for a mistyped subcommand, option or choice.

Invariant: none repeats the value of an unknown option, which may be a password.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Collection, Iterable, Sequence
from difflib import get_close_matches
from typing import Final

from gossamer.cli.options import Option

SIMILARITY: Final = 0.7
SYNONYMS: Final = {
    "-V": "--version",
    "--password": "--pass",
    "--passwd": "--pass",
    "ls": "list",
    "rm": "delete",
}
# Each of these stands for the first of them that is known: `serve`, `standby run`, `cluster up`.
STARTING: Final = ("serve", "run", "up", "start", "server", "launch")
STOPPING: Final = ("down", "stop")
ADDRESS_FLAGS: Final = ("-p", "-s", "-u", "--host", "--port", "--socket", "--url")


def similar(word: str, known: Iterable[str]) -> str:
    """The known word that was probably meant; empty if none is close. Leading dashes and case do not count."""
    by_stem = {each.lstrip("-").lower(): each for each in known}
    for words in (STARTING, STOPPING):
        if word in words and (same := [each for each in words if by_stem.get(each) == each]):
            return same[0]
    stem = SYNONYMS.get(word, word).lstrip("-").lower()
    longer = [each for each in by_stem if len(stem) > 2 and each.startswith(stem)]
    reordered = [each for each in by_stem if sorted(each) == sorted(stem)]
    found = get_close_matches(stem, by_stem, 1, SIMILARITY) or longer or reordered
    return by_stem[found[0]] if found else ""


def suggestion(word: str, known: Iterable[str]) -> str:
    """The end of a message about an unknown word; it may be empty."""
    meant = similar(word, known)
    return f"; did you mean '{meant}'?" if meant and meant != word else ""


def flags_of(options: Iterable[Option]) -> dict[str, Option]:
    flags: dict[str, Option] = {}
    for option in options:
        if not option.is_positional:
            flags |= dict.fromkeys(option.flags, option)
        if option.settings.get("action") == "negatable":
            flags[f"--no-{option.name[2:]}"] = option
    return flags


def shown_flag(word: str, known: Iterable[str]) -> str:
    """An unknown option without its value, which may follow `=` or a single letter."""
    flag = word.partition("=")[0]
    return flag if flag.startswith("--") or f"-{flag}" in known else flag[:2]


def unknown_subcommand(
    word: str, known: Collection[str], program: str, others: Callable[[str], list[str]] = lambda word: []
) -> str:
    """`others` gives what else a word may mean, if it resembles no known one."""
    is_option = word.startswith("-")
    word = shown_flag(word, known) if is_option else word
    is_misplaced = not similar(word, known) if is_option else not re.fullmatch(r"[\w-]*", word)
    if is_misplaced:  # an option or a target, which may have a password
        return f"a subcommand must come first; `{program} --help` lists them"
    hint = suggestion(word, known)
    if not hint and (meant := " or ".join(f"'{each}'" for each in others(word))):
        hint = f"; did you mean {meant}?"
    hint = hint or f"; `{program} --help` lists them"
    return f"no such {'option' if is_option else 'subcommand'}: {word}{hint}"


def unrecognized_option(word: str, known: Collection[str]) -> str:
    """The error of redis-cli, with a suggestion."""
    flag = shown_flag(word, known)
    unprefixed = flag.replace("--cluster-", "--", 1)
    return f"Unrecognized option or bad number of args for: '{flag}'{suggestion(unprefixed, known)}"


def first_unknown_flag(argv: Sequence[str], flags: dict[str, Option]) -> str:
    words = iter(argv)
    for word in words:
        if word == "--":
            break
        if word in flags:
            if flags[word].takes_value:
                next(words, "")
        elif re.match(r"--?[^\W\d]", word) and (flag := shown_flag(word, flags)) not in flags:
            return flag
    return ""


def explained(error: str, argv: Sequence[str], options: Sequence[Option]) -> str:
    """An error of argparse, or its likely cause: after an unknown option, it misreads the other words too."""
    flags = flags_of(options)
    if flag := first_unknown_flag(argv, flags):
        if flag in ADDRESS_FLAGS and "--pass" in flags:
            return f"no such option: {flag}; name a server as HOST:PORT, a URL or a socket's path"
        return f"no such option: {flag}{suggestion(flag, [*flags, '--help'])}"
    if (found := re.match(r"argument ([^/:]+)\S* invalid choice: '(.*?)' ", error)) is not None:
        named = [each for each in options if found[1] in (*each.flags, each.settings.get("metavar"))]
        return error + suggestion(
            found[2], [str(choice) for each in named for choice in each.settings.get("choices", ())]
        )
    if error.startswith("unrecognized arguments") and sum(map(os.path.isfile, argv)) > 1:
        return f"{error}; name several files by a pattern in quotes, as in 'shard-*.rdb'"
    return error
