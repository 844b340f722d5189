"""mypyc believes what mypy has narrowed, and raises TypeError where a call has changed the attribute since.

This is a run of mypy over all compiled modules, so it belongs to `make check`; `make test` does not collect this file.
"""

import os
from pathlib import Path
from types import SimpleNamespace

from support import narrowing
from support.narrowing import settled_in_package, settled_in_text


def test_no_attribute_narrowing_is_assumed_across_a_call(tmp_path) -> None:
    assert settled_in_package(Path(os.environ.get("MYPY_CACHE", tmp_path))) == []


PLANTED = """
class Waiting:
    def __init__(self) -> None:
        self.command: bytes | None = None
        self.closed: bool = False

    def run(self) -> None: ...

    def is_free(self) -> bool:
        return self.command is None


def after_a_return(a: Waiting) -> None:
    if a.command is not None:
        return
    a.run()
    print(a.command)  # trap


def after_an_assignment(a: Waiting) -> None:
    a.command = None
    a.run()
    if a.command is None:  # trap
        a.run()


def after_a_comparison(a: Waiting) -> None:
    if a.command is not None:
        a.run()
        if a.command is not None:  # trap
            a.run()


def after_a_close(a: Waiting) -> None:
    while not a.closed:
        a.run()
        if a.closed:
            break  # trap


def after_a_question(a: Waiting) -> None:
    a.command = None
    a.run()
    if a.is_free():
        a.run()


def through_a_name(a: Waiting) -> None:
    command = a.command
    if command is None:
        a.run()
        command = a.command
        if command is None:
            a.run()
"""


def test_each_planted_trap_is_seen_and_nothing_else() -> None:
    expected = [number for number, line in enumerate(PLANTED.splitlines(), 1) if line.endswith("# trap")]
    assert sorted({int(found.split(":")[1]) for found in settled_in_text(PLANTED)}) == expected


def test_the_search_is_repeated_only_after_a_change_or_a_finding(tmp_path, monkeypatch) -> None:
    main, imported = tmp_path / "main.py", tmp_path / "imported.py"
    for file in (main, imported):
        file.touch()
        os.utime(file, (0, 0))
    result = SimpleNamespace(
        files={each.stem: SimpleNamespace(path=each) for each in (main, imported)}, errors=[]
    )
    monkeypatch.setattr(narrowing, "build", lambda *_: result)
    monkeypatch.setattr(narrowing, "hot_modules", list)
    assert settled_in_package(tmp_path) == []
    result.errors = ["a trap"]
    assert settled_in_package(tmp_path) == []
    imported.write_text("changed")
    os.utime(imported, (0, 0))
    assert settled_in_package(tmp_path) == settled_in_package(tmp_path) == ["a trap"]
