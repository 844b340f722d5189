"""Prints the test functions that are new or changed since a commit, as arguments for pytest: changed_tests.py [BASE].

The default base is where this branch left its upstream. On the upstream itself, with no edit, it is the commit before.
"""

import ast
import subprocess
import sys
from pathlib import Path


def git(*words: str, check: bool = True) -> str:
    errors = None if check else subprocess.DEVNULL
    return subprocess.run(
        ["git", *words], stdout=subprocess.PIPE, stderr=errors, encoding="utf-8", check=check
    ).stdout


def default_base() -> str:
    for upstream in ("@{upstream}", "origin/HEAD", "main"):
        if base := git("merge-base", "HEAD", upstream, check=False).strip():
            if git("diff", "--name-only", base):
                return base
            break
    return git("rev-parse", "--verify", "--quiet", "HEAD^", check=False).strip() or "HEAD"


def tests_in(source: str) -> dict[str, str]:
    """The body of each test function or class, without its layout and comments."""
    return {
        node.name: "".join(map(ast.dump, node.body))
        for node in ast.parse(source).body
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef)
        and node.name.startswith(("test_", "Test"))
    }


def changed_tests(base: str) -> list[str]:
    """A test that has only moved to another file is not among them."""
    pattern = ":(glob)tests/**/test_*.py"
    files = git("diff", "--name-only", "--no-renames", base, "--", pattern).splitlines()
    files += git("ls-files", "--others", "--exclude-standard", "--", pattern).splitlines()
    before = {test for file in files for test in tests_in(git("show", f"{base}:{file}", check=False)).items()}
    return [
        f"{file}::{name}"
        for file in files
        if Path(file).exists()
        for name, body in tests_in(Path(file).read_text("utf-8")).items()
        if (name, body) not in before
    ]


if __name__ == "__main__":
    if Path(".git").exists():
        print(*changed_tests(sys.argv[1] if sys.argv[1:] else default_base()))
    else:
        print("This is no clone, so no test counts as changed.", file=sys.stderr)
