"""Turns the marks of coverage_probe.py into coverage.py's data and reports. tools/coverage runs it.

It uses three internal names of coverage.py to find the source lines that a jump connects, hence the pinned version.
"""

from collections.abc import Iterator
from pathlib import Path
from types import CodeType

from coverage import Coverage
from coverage.bytecode import BranchArcResolver, ByteToLine
from coverage.sysmon import compute_multiline_map
from coverage_probe import MARKS, SOURCES, marks_path


def code_objects(code: CodeType) -> Iterator[CodeType]:
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from code_objects(constant)


def arcs_of(path: Path) -> Iterator[tuple[int, int]]:
    """Pairs of lines, as coverage.py records them: a line that ran is paired with itself, and an exit is negative."""
    statements = compute_multiline_map(str(path))
    for code in code_objects(compile(path.read_bytes(), path, "exec", dont_inherit=True)):
        if code.co_name == "__annotate__" or not (file := Path(marks_path(code))).exists():
            continue
        marks, lines = file.read_bytes(), ByteToLine(code)
        jumps, resolver = marks[: len(code.co_code)], BranchArcResolver(code, lines, statements)
        yield from ((line, line) for line, ran in enumerate(marks[len(jumps) :]) if ran)
        targets = {source + side: both[side] for source, *both in code.co_branches() for side in (0, 1)}
        for offset in (offset for offset, ran in enumerate(jumps) if ran):
            line = lines.get(offset)
            if offset not in targets:
                arc = (line, -code.co_firstlineno)
            else:
                arc = resolver.resolve(offset & ~1, targets[offset]) or (line, lines.get(targets[offset]))
            if None not in arc:
                yield arc


def main() -> None:
    output = Path(MARKS).parent
    coverage = Coverage(data_file=output / "data", branch=True, config_file=False)
    coverage.exclude("raise NotImplementedError")
    coverage.erase()
    arcs = {str(path): set(arcs_of(path)) for path in Path(SOURCES).rglob("*.py")}
    coverage.get_data().add_arcs(arcs)
    coverage.get_data().touch_files(arcs)
    with open(output / "missing.txt", "w", encoding="utf-8") as missing:
        percent = coverage.report(show_missing=True, skip_covered=True, file=missing)
    coverage.html_report(directory=str(output / "html"))
    print(f"gossamer: {percent:.1f}% of the lines and branches ran; see missing.txt and html/ in {output}")


if __name__ == "__main__":
    main()
