"""What differs when `cluster`, `stat` and `rdb` run under the names redis-trib.rb, redis-stat and rdb.

The tools have the options of those programs anyway. This module adds the spellings that only their parsers accept,
and the behaviour in which redis-trib.rb differs from redis-cli.
"""

from __future__ import annotations

from itertools import takewhile
from typing import Final

from gossamer.cli.options import Arguments
from gossamer.cli.subcommand import Subcommand
from gossamer.cli.tools import subcommands_of
from gossamer.ops.common.light_dataclasses import replace

# The original programs accept any unambiguous beginning of these.
LONG_OPTIONS: Final = {
    "stat": "--auth --verbose --style --no-color --csv --es --server --daemon --version --help",
    "rdb": "--command --file --db --key --not-key --type --bytes --largest --escape --no-expire --amend-expire --help",
}


def translated(tool: str, words: list[str]) -> list[str]:
    """The arguments of the original program, as the tool spells them."""
    if tool == "cluster":
        return [words[0].lower(), *words[1:]] if words and not words[0].startswith("-") else words
    options = list(takewhile(lambda word: word != "--", words))
    own = {flag for each in subcommands_of(tool) for option in each.all_options() for flag in option.flags}
    full = [in_full(word, LONG_OPTIONS[tool].split(), own) for word in options]
    return (stat_words(full) if tool == "stat" else full) + words[len(options) :]


def in_full(word: str, long_options: list[str], own: set[str]) -> str:
    flag, equals, value = word.partition("=")
    matches = [each for each in long_options if each.startswith(flag)]
    return matches[0] + equals + value if len(matches) == 1 and flag not in own else word


def stat_words(words: list[str]) -> list[str]:
    """redis-stat prints lines on a terminal too. Its older releases take the file of --csv as the next word."""
    result = ["--lines"] if words != ["-h"] and {"--daemon", "--hot-keys"}.isdisjoint(words) else []
    for word in words:
        last = result[-1] if result else ""
        if last in ("-a", "--auth"):  # a password may begin with a dash
            result[-1] = f"--auth={word}"
        elif last == "--csv" and (word.lower().endswith(".csv") or word.startswith(("/", "./", "../"))):
            result[-1] = f"--csv={word}"
        elif last == "--style" or word.startswith("--style="):
            result.append(word.lower())
        else:
            result.append(word)
    return result


def run_trib(words: list[str]) -> int:
    from gossamer.cli.cluster_syntax import run_cluster

    return run_cluster([as_in_trib(each) for each in subcommands_of("cluster")], words)


def as_in_trib(subcommand: Subcommand) -> Subcommand:
    """`del-node` also stops the node, and a question that is not confirmed always fails."""

    def run(arguments: Arguments) -> int | None:
        arguments.stops_removed_node = True
        status = subcommand.run(arguments)
        return 1 if arguments.outcome.unconfirmed else status

    return replace(subcommand, run=run)
