"""Prints the requirements of the named groups from pyproject.toml, one a line, for pip.

Groups: build (what makes the wheel), runtime (what the server imports), or the name of an extra.
`--wheels` before them leaves out the optional libraries that this system would have to build from C++ sources.
"""

import sys
import sysconfig
import tomllib
from pathlib import Path

WITHOUT_MUSL_WHEELS = ("google-re2",)


def requirements(groups: list[str]) -> list[str]:
    project = tomllib.loads((Path(__file__).parent.parent / "pyproject.toml").read_text(encoding="utf-8"))
    known: dict[str, list[str]] = {
        "build": project["build-system"]["requires"],
        "runtime": project["project"]["dependencies"],
        **project["project"]["optional-dependencies"],
    }
    return [requirement for group in groups for requirement in known[group]]


if __name__ == "__main__":
    lines = requirements([word for word in sys.argv[1:] if word != "--wheels"])
    if "--wheels" in sys.argv and "musl" in (sysconfig.get_config_var("HOST_GNU_TYPE") or ""):
        print(
            f"gossamer: leaving out {', '.join(WITHOUT_MUSL_WHEELS)}; see docs/installation.md",
            file=sys.stderr,
        )
        lines = [line for line in lines if not line.startswith(WITHOUT_MUSL_WHEELS)]
    print("\n".join(lines))
