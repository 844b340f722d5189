"""What help and completion say about the directives, from the server's own table."""

from __future__ import annotations

from gossamer.base.compat import COMPATS, REDIS_72
from gossamer.config.directives import DIRECTIVES
from gossamer.config.kinds import HIDDEN, IMMUTABLE, Choice, Directive, Directory, YesNo


def descriptions(only_changeable: bool = False) -> dict[str, str]:
    """Each name with its description, without the aliases. If releases differ, it describes the default release."""
    left_out = HIDDEN | IMMUTABLE if only_changeable else HIDDEN
    found = {}
    for directive in sorted(DIRECTIVES, key=lambda each: REDIS_72.has(each.only)):
        if not directive.flags & left_out:
            found[directive.name] = description_of(directive)
    return found


def main_name(word: str) -> str:
    """The name under which the help lists a directive or its alias; empty for any other word."""
    named = (each for each in DIRECTIVES if word and word in (each.name, each.alias))
    return next((each.name for each in named if not each.flags & HIDDEN), "")


def description_of(directive: Directive) -> str:
    default = "." if isinstance(directive, Directory) else directive.spell(directive.default).decode()
    parts = [", ".join(choices_of(directive)), f"default: {default or 'none'}"]
    if directive.flags & IMMUTABLE:
        parts.append("only at the start")
    conditions = [each.only for each in DIRECTIVES if each.name == directive.name]
    releases = [each.name for each in COMPATS if any(map(each.has, conditions))]
    if REDIS_72.name not in releases:
        parts.append(f"with compat {' or '.join(releases)}")
    return "; ".join(filter(None, parts))


def choices_of(directive: Directive) -> list[str]:
    if isinstance(directive, Choice):
        return [word.decode() for word, _ in directive.choices]
    return ["yes", "no"] if isinstance(directive, YesNo) else []


def values_of(name: str) -> list[str]:
    """The words that a directive takes in any release; empty if it takes a number or a text."""
    return [word for each in DIRECTIVES if name in (each.name, each.alias) for word in choices_of(each)]
