"""Every simulator, fuzzer, campaign and benchmark by name: `make campaign NAME=...`.

A campaign is a target that `make help-all` lists after its first group, or a program in one of the PLACES that no
target runs. Such a program starts under `if __name__`, has its full size without arguments, and fails by its exit
status. The first line of its docstring describes it.
"""

import ast
import os
import re
import sys
from pathlib import Path
from typing import Final, NamedTuple

ROOT: Final = Path(__file__).resolve().parents[2]
PLACES: Final = (
    "fuzz/*.py",
    "campaigns/*.py",
    "campaigns/*/run.py",
    "sim/*/*campaign.py",
    "bench/*.py",
    "bench/*/__main__.py",
)
# Not part of `make proof`: they check nothing, or are the proof itself.
NOT_CHECKS: Final = ("proof", "coverage", "screenshots")


class Campaign(NamedTuple):
    target: str  # of make
    description: str


def name_of(module: str) -> str:
    """`campaigns.power_cuts.run` is `power-cuts`, and `bench.health_check` is `bench-health-check`."""
    return re.sub(r"^campaigns\.|\.(run|campaign)$", "", module).replace(".", "-").replace("_", "-")


def campaigns(root: Path = ROOT) -> dict[str, Campaign]:
    groups = (root / "Makefile").read_text(encoding="utf-8").split("\n##@ ", 2)[2]
    found = {name: Campaign(name, text) for name, text in re.findall(r"(?m)^([\w-]+):.*## (.*)", groups)}
    in_recipes = set(" ".join(re.findall(r"(?m)^\t.*", groups)).split())
    for path in sorted(path for place in PLACES for path in (root / "tests").glob(place)):
        module = ".".join(path.relative_to(root / "tests").with_suffix("").parts).removesuffix(".__main__")
        source = path.read_text(encoding="utf-8")
        if module in in_recipes or not re.search(r"(?m)^if __name__", source):
            continue
        name = name_of(module)
        if name in found or name == "list":
            sys.exit(f"campaign: the name {name} is taken; rename {path.relative_to(root)}")
        description = (ast.get_docstring(ast.parse(source)) or "").partition("\n")[0]
        found[name] = Campaign(f"program-{module}", description)
    return found


def main(name: str) -> None:
    known = campaigns()
    if name == "list":
        print("\n".join(f"{each:20} {known[each].description}" for each in known))
    elif name in known:
        os.execvp(
            "make", ["make", known[name].target, "NAME="]
        )  # MAKEFLAGS passes on ARGS and the other variables
    else:
        sys.exit(f"campaign: there is no campaign '{name}'. The names are: {', '.join(known)}")


if __name__ == "__main__":
    main(sys.argv[1])
