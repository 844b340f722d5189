"""The records of COMMAND DOCS for module commands, derived from the syntax lines of their declarations."""

import re
from collections.abc import Iterable, Iterator
from typing import Any, Final

from gossamer.modules.declaration import Module

Argument = dict[str, Any]

TOKEN: Final = re.compile(r"\.\.\.|[][<>{}()|]|[^][<>{}()|\s]+")
REPEATS: Final[Argument] = {"name": "..."}


def records(modules: Iterable[Module]) -> dict[str, dict[str, Any]]:
    return {
        each.declared.name.decode(): {
            "summary": each.summary,
            "since": "8.0.0",
            "group": module.package.rpartition(".")[2],
            "module": module.name.decode(),
            "arguments": parse(iter(TOKEN.findall(each.syntax))),
        }
        for module in modules
        for each in module.commands
    }


def parse(tokens: Iterator[str]) -> list[Argument]:
    """The arguments up to a closing bracket or the end."""
    return repeated(parse_group(tokens))


def parse_group(tokens: Iterator[str]) -> list[Argument]:
    choices: list[list[Argument]] = [[]]
    for token in tokens:
        sequence = choices[-1]
        if token in "]>})":
            break
        if token == "|":
            choices.append([])
        elif token == "...":
            sequence.append(REPEATS)
        elif token not in "[<{(":
            is_keyword = token.isupper() or not token[0].isalpha()
            kind = {"type": "pure-token", "token": token} if is_keyword else {"type": "string"}
            sequence.append({"name": token.lower(), **kind})
        elif (inner := parse_group(tokens)) == [REPEATS]:
            sequence.append(REPEATS)
        elif inner == [*sequence[1 - len(inner) :], REPEATS]:  # `a b [a b ...]`
            sequence[1 - len(inner) :] = [flagged(block(inner[:-1]), "multiple")]
        elif inner:
            sequence.append(flagged(block(inner), "optional") if token == "[" else block(inner))
    if len(choices) == 1:
        return choices[0]
    return [{"name": "choice", "type": "oneof", "arguments": [block(each) for each in choices]}]


def repeated(sequence: list[Argument]) -> list[Argument]:
    """Apply each `...` to the argument before it."""
    found: list[Argument] = []
    for each in sequence:
        if each is not REPEATS:
            found.append(each)
        elif found:
            found[-1] = flagged(found[-1], "multiple")
    return found


def block(sequence: list[Argument]) -> Argument:
    """A sequence as one argument; a keyword in front becomes its token."""
    first, *rest = repeated(sequence) or [{"name": "other", "type": "string"}]
    if not rest:
        return first
    if first["type"] == "pure-token" and "flags" not in first:
        return {**first, "type": "block", "arguments": rest}
    return {"name": first["name"], "type": "block", "arguments": [first, *rest]}


def flagged(argument: Argument, flag: str) -> Argument:
    return {**argument, "flags": [*argument.get("flags", []), flag]}
