"""The likely cause of a rejected line in a configuration or ACL file, printed beneath Redis's own message."""

import re

from gossamer.base.compat import COMPATS, Compat
from gossamer.base.errors import ConfigError
from gossamer.base.quoting import split_arguments
from gossamer.config.directives import DIRECTIVES
from gossamer.config.kinds import Memory

# The keywords that may start a line but are not in DIRECTIVES, with their arguments.
STATEMENTS = {
    "include": "PATH",
    "loadmodule": "PATH [ARGUMENT ...]",
    "rename-command": "COMMAND NEW-NAME",
    "sentinel": "DIRECTIVE [ARGUMENT ...]",
    "user": "NAME [RULE ...]",
}


def unknown_name(name: str, known: list[str], hides_secrets: bool = False) -> str:
    """The hint that a name is unknown, with the likely intended one.

    With `hides_secrets`, it is empty unless the name is clearly a misspelled one: any other word may be a password.
    """
    from difflib import get_close_matches

    # A wrong or missing separator joins the name to its value, which may be a password.
    name = re.sub(r"(?s)(?:(?<=\w)[^\w.-]|(?<=requirepass)(?!word$)|(?<=masterauth)).*", "", name)
    similar = get_close_matches(name, known, 1, 0.7)
    if hides_secrets and not (similar and re.fullmatch(r"[a-z_-]+", name)):
        return ""
    return f"{name!r} is unknown" + (f"; did you mean '{similar[0]}'?" if similar else ".")


def spelling_hints(line: bytes) -> list[str]:
    """Hints for syntax from other file formats and word processors. No hint repeats the line: it may hold a secret."""
    text = re.sub(r'"(\\.|[^"\\])*"', '""', line.decode("utf-8", "replace"))
    checks = (
        (r"\s(#(?![0-9a-fA-F]{16})|;\s|//\s)", "A comment cannot follow a directive; put it on its own line."),
        (r"^(;|//)", "Comment lines start with '#'."),
        (r"^[\w-]+(\s*=|:)", "Separate the name and the value with a space, not with '=' or ':'."),
        ("[\u00a0\u202f\u200b\u3000\ufeff]", "The line has a non-breaking or invisible space; retype it."),
        ("[\u2018-\u201f\u2010-\u2015]", "The line has typographic quotes or dashes; use plain ASCII ones."),
        ("\0", "The line has zero bytes; save the file as UTF-8."),
    )  # fmt: skip
    return [hint for pattern, hint in checks if re.search(pattern, text)]


def line_hints(line: bytes, compat: Compat, hides_secrets: bool = False) -> list[str]:
    """What is probably wrong with a line of a configuration file. See `unknown_name` for `hides_secrets`."""
    hints = spelling_hints(line)
    words = split_arguments(line)
    if not words:
        return hints
    name = words[0].decode("utf-8", "replace").lower()
    matching = [directive for directive in DIRECTIVES if name and name in (directive.name, directive.alias)]
    if name in STATEMENTS:
        usage = STATEMENTS[name]
        fits = len(words) > 1 if "[" in usage else len(words) == 1 + len(usage.split())
        return hints if hints or fits else [f"Usage: {name} {usage}"]
    if not matching:
        known = [each for directive in DIRECTIVES for each in (directive.name, directive.alias) if each]
        name_hint = unknown_name(name, [*known, *STATEMENTS], hides_secrets)
        return [name_hint, *hints] if name_hint else hints
    accepting = []
    for other in COMPATS:
        for directive in matching:
            if other.has(directive.only):
                try:
                    directive.parse(words[1:], directive.default, other)
                except ConfigError:
                    continue
                accepting.append(other.name)
    if accepting and compat.name not in accepting:
        hints.append(f"This value needs another compatibility mode: add the line 'compat {accepting[0]}'.")
    elif not hints and isinstance(matching[0], Memory):
        hints.append("A size is a whole number with an optional unit and no space, such as 512mb or 2gb.")
    return hints
