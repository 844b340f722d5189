"""Finds the commands that the tools' messages recommend, in the source."""

import ast
import re

from gossamer.cli.tools import all_subcommands
from support.servers import PACKAGE_ROOT

SUBCOMMANDS = all_subcommands()
TOOLS = "|".join(sorted({name.split()[0] for name in SUBCOMMANDS} | {"serve", "sentinel"}))
ARGUMENT = r"(?:--?[a-z][\w-]*|\{\}|[A-Z][\w.,:/]*[A-Za-z])"
FORMS = [
    re.compile(r"`gossamer ([^`]+)`"),
    re.compile(rf"`((?:{TOOLS})(?: [^`]+)?)`"),
    re.compile(
        r"(?:`|(?:\b[Rr]un|check with|[A-Z] or|equal,) )"
        r"([A-Z]{3,}(?: (?:[A-Z]{2,}\b|[-+&{][^ `]*|resetchannels))*)"
    ),
]
UNQUOTED = re.compile(rf"(?<!`)\bgossamer ((?:{TOOLS})(?![\w-])(?: [a-z][\w-]*)?(?: {ARGUMENT})*)")
BRANCHES = (ast.AST, list)


def subcommand_of(line):
    return SUBCOMMANDS.get(" ".join(line.split()[:2])) or SUBCOMMANDS.get(line.split()[0])


def command_made_by(call):
    """The line of a call of `tool_command` or `Member.recommend`; empty for any other call, and for a request."""
    name = getattr(call.func, "id", "") or getattr(call.func, "attr", "")
    words = [str(each.value) if isinstance(each, ast.Constant) else "{}" for each in call.args]
    if name not in ("tool_command", "recommend") or not words or words[0] in ("{}", "cli"):
        return ""
    if name == "recommend":
        words.insert(1, "{}")  # the member
    return " ".join(words)


def texts_in(path):
    """Each string with its line, but for docstrings and the examples of --help. A replacement field becomes {}."""
    waiting = [ast.parse(path.read_text("utf-8"))]
    for node in waiting:  # twice as fast as ast.walk
        kind = type(node)
        if kind is ast.Constant:
            if isinstance(node.value, str):
                yield node.lineno, node.value
        elif kind is ast.JoinedStr:
            yield node.lineno, "".join(v.value if isinstance(v, ast.Constant) else "{}" for v in node.values)
            waiting += [v for v in node.values if not isinstance(v, ast.Constant)]
        elif kind is list:
            waiting += node
        elif kind is ast.Name or (kind is ast.Expr and isinstance(node.value, ast.Constant)):
            continue
        elif kind is ast.Call and getattr(node.func, "id", "") == "Kind":
            continue  # a row of the manual, which describes a problem
        elif isinstance(node, ast.AST):
            # The catalogue of incidents runs the commands of the doctor's rules.
            if kind is ast.Call and "diagnosis" not in path.parts and (command := command_made_by(node)):
                yield node.lineno, f"`gossamer {command}`"
            waiting += [value for value in vars(node).values() if isinstance(value, BRANCHES)]


def messages():
    """Each place in the tools' source, with its text."""
    for package in ("ops", "cli", "web"):
        for path in sorted((PACKAGE_ROOT / "gossamer" / package).rglob("*.py")):
            name = path.relative_to(PACKAGE_ROOT)
            for line, text in texts_in(path):
                if not (package == "cli" and text.startswith(("gossamer ", "usage: "))):
                    yield f"{name}:{line}", text
    for path in sorted((PACKAGE_ROOT / "gossamer" / "web").rglob("*.js")):
        for command in re.findall(r'"code", \{\}, "(gossamer [^"]+)"', path.read_text("utf-8")):
            yield str(path.relative_to(PACKAGE_ROOT)), "`" + re.sub(r" \[.*?]", "", command) + "`"


def commands_in(text, server_commands):
    """Subcommands without `gossamer`, and server commands after `cli`."""
    full, short, for_server = FORMS
    yield from (command for command in full.findall(text) if not command.endswith("cluster ..."))
    yield from (command for command in short.findall(text) if subcommand_of(command))
    for command in for_server.findall(text):
        if command.split()[0] in server_commands:
            yield f"cli {command}"
    for found in UNQUOTED.finditer(text):
        words = found[1].split()
        if (
            len(words) > 1
            and words[1].islower()
            and words[1][0] != "-"
            and " ".join(words[:2]) not in SUBCOMMANDS
        ):
            words = words[:1]  # the sentence goes on
        if found.start() or not text[found.end() :].startswith(":"):  # not the prefix of an error
            yield " ".join(words)
