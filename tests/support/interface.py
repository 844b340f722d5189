"""Lists the public interface, one fact a line, so that a compatible change only adds lines.

`python -m support.interface` prints the list of the checkout in the current directory.
"""

import ast
import inspect
import re
from importlib import import_module
from pathlib import Path

import yaml

import gossamer
from gossamer import fakeredis
from gossamer.cli.tools import SERVERS, all_subcommands
from gossamer.config.directives import DIRECTIVES
from gossamer.ops.screens import metrics

# Classes that users get from a method or an attribute.
RETURNED = {"clock": "TestClock", "faults": "Fault", "server": "Node", "cluster": "ClusterNode"}
# Names that are declared in no table: the kind, the files, and a pattern that finds them.
IN_TEXT = (
    ("fixture", "src/gossamer/testing/plugin.py", r"@pytest\.fixture.*\ndef (\w+)"),
    ("pytest", "src/gossamer/testing/plugin.py", r'add(?:option|ini)\(\s*"([\w-]+)"'),
    ("route", "src/gossamer/web/monitor.py", r'"(/[a-z]*)"'),
    ("route browse", "src/gossamer/web/browse/page.py", r'"(/[a-z]*)"'),
    ("metric", "src/gossamer/ops/screens/metrics.py", r'metrics\.add\(\s*"(\w+)"'),
    ("variable", "src/gossamer/**/*.py", r'"((?:GOSSAMER|REDISCLI)_[A-Z_]+)"'),
)


def arguments(name, function):
    parameters = [each for each in inspect.signature(function).parameters.values() if each.name != "self"]
    required = []
    for position, each in enumerate(parameters):
        if each.kind in (each.VAR_POSITIONAL, each.VAR_KEYWORD):
            yield f"argument {name} {'*' if each.kind == each.VAR_POSITIONAL else '**'}"
            continue
        yield f"argument {name} {each.name}" + ("" if each.kind == each.KEYWORD_ONLY else f" at {position}")
        if each.default is each.empty:
            required.append(each.name)
        elif isinstance(each.default, int | float | str | bytes | None):
            yield f"default {name} {each.name}={each.default!r}"
    yield f"call {name}({', '.join(required)})"


def definition_of(cls):
    """The syntax tree of a class. `inspect` finds no source for a compiled one."""
    loaded = Path(import_module(cls.__module__).__file__)
    tree = ast.parse(loaded.with_name(f"{loaded.name.partition('.')[0]}.py").read_text("utf-8"))
    return next(
        node for node in ast.walk(tree) if isinstance(node, ast.ClassDef) and node.name == cls.__name__
    )


def members(cls):
    """The names without an underscore that our own classes define, including attributes of instances."""
    names = set()
    for base in cls.__mro__:
        if base.__module__.startswith("gossamer."):
            names |= {*vars(base), *inspect.get_annotations(base)}
            for node in ast.walk(definition_of(base)):
                if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store):
                    names |= {node.attr} if ast.unparse(node.value) == "self" else set()
    return [
        name for name in names if not name.startswith("_") or name in ("__init__", "__enter__", "__aenter__")
    ]


def python_names():
    public = {f"gossamer.{name}": getattr(gossamer, name) for name in gossamer._LAZY}
    public |= {f"fakeredis.{name}": getattr(fakeredis, name) for name in fakeredis.__all__}
    public |= {name: getattr(import_module(f"gossamer.testing.{at}"), name) for at, name in RETURNED.items()}
    yield from (f"name fakeredis.aioredis.{name}" for name in fakeredis.aioredis.__all__)
    for name, value in public.items():
        yield f"name {name}"
        if not inspect.isclass(value):
            yield from arguments(name, value)
            continue
        for member in members(value):
            yield f"member {name}.{member}"
            function = getattr(value, member, None)
            owner = getattr(function, "__objclass__", function)  # a compiled method has no module
            if inspect.isroutine(function) and owner.__module__.startswith("gossamer."):
                if member != "__init__" or name not in RETURNED.values():
                    yield from arguments(f"{name}.{member}", function)


def command_line():
    yield from (f"subcommand {name}" for name in (*SERVERS, *all_subcommands()))
    for name, subcommand in all_subcommands().items():
        for option in subcommand.all_options():
            values = option.settings.get("choices") or ["VALUE" if option.takes_value else ""]
            if not option.is_positional:
                yield from (
                    f"flag {name} {flag} {value}".strip() for flag in option.flags for value in values
                )


def chart_values(values, path=""):
    for name, value in values.items():
        yield f"chart {path}{name}"
        if isinstance(value, dict):
            yield from chart_values(value, f"{path}{name}.")


def make_targets(root):
    """Also those that the help no longer lists."""
    text = "\n".join((root / name).read_text("utf-8") for name in ("Makefile", "tools/former-targets.mk"))
    rules = re.findall(r"(?m)^([a-z][a-z -]*):(?!=)", text.replace("\\\n", " "))
    return {name for rule in rules for name in rule.split()}


def interface(root):
    facts = {*python_names(), *command_line()}
    facts |= {f"directive {name}" for each in DIRECTIVES for name in (each.name, each.alias) if name}
    facts |= {f"metric {name}" for name in (metrics.GAUGES | metrics.COUNTERS).values()}
    facts |= {f"route browse /{view}" for view in import_module("gossamer.web.browse.page").VIEWS}
    facts |= set(chart_values(yaml.safe_load((root / "deploy/helm/gossamer/values.yaml").read_text("utf-8"))))
    facts |= {f"make {name}" for name in make_targets(root)}
    for kind, files, pattern in IN_TEXT:
        for path in root.glob(files):
            facts |= {f"{kind} {name}" for name in re.findall(pattern, path.read_text("utf-8"))}
    return facts


if __name__ == "__main__":
    print("\n".join(sorted(interface(Path.cwd()))))
