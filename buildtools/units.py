"""Groups mypyc's C files into compilation units whose text changes only when their own code has to.

mypyc declares everything in two headers, and numbers all literals in one table, so that nearly any edit changes what
every file sees. A unit instead has only the declarations that it uses, and its own table of literals.
"""

import re
from collections.abc import Iterator, Set
from dataclasses import dataclass
from pathlib import Path

from buildtools import rewriting

# Several modules share a unit, because each compiler run must parse Python's headers and can inline calls within it.
UNIT_BYTES = 2_000_000

HEADERS = ("__native_{group}.h", "__native_internal_{group}.h")
HEADER_INCLUDE = re.compile(r'#include "__native_\w+\.h"\n')
DECLARATION = re.compile(
    r"^extern [^(\n]*?(?P<symbol>\w+)(?:\(.*\)|\[\d*\])?;\n"
    r"|^typedef struct \{\n(?: .*\n)*\} (?P<object>\w+);\n"
    r"|^#ifndef MYPYC_DECLARED_(?P<tuple>\w+)\n(?:.*\n)*?#endif\n",
    re.MULTILINE,
)
LITERAL = re.compile(r"CPyStatics\[(\d+)\]")
LITERALS_READY = "\n    is_initialized = 1;\n"


@dataclass
class Unit:
    """The input of one run of the C compiler."""

    name: str
    text: str
    fast: bool


class Declarations:
    """mypyc's headers, split by the name that each part declares."""

    def __init__(self, header: str) -> None:
        # In header order. A part without a name, such as an #include, goes into every unit.
        self.parts: list[tuple[str | None, str]] = []
        self.by_name: dict[str, str] = {}
        end = 0
        for match in DECLARATION.finditer(header):
            name = match["symbol"] or match["object"] or match["tuple"]
            if other := header[end : match.start()].strip():
                self.parts.append((None, other + "\n"))
            self.parts.append((name, match[0]))
            self.by_name[name] = self.by_name.get(name, "") + match[0]
            end = match.end()
        self.parts.append((None, header[end:]))

    def used_by(self, source: str) -> str:
        used: set[str] = set()
        text = source + "".join(part for name, part in self.parts if name is None)
        while found := (self.by_name.keys() & identifiers(text)) - used:
            used |= found
            text = "".join(self.by_name[name] for name in found)
        return "".join(part for name, part in self.parts if name is None or name in used)


NOT_IDENTIFIER = bytes(byte if chr(byte).isalnum() or byte == ord("_") else ord(" ") for byte in range(256))


def identifiers(source: str) -> set[str]:
    """All identifiers in C source. A regular expression would take ten times as long."""
    return {word.decode("latin-1") for word in set(source.encode().translate(NOT_IDENTIFIER).split())}


def renumber_literals(source: str, table: str) -> tuple[str, list[str]]:
    """Make the source use its own literal table, `table`. Also returns each entry's index in mypyc's table."""
    indexes: dict[str, int] = {}
    source = LITERAL.sub(lambda use: f"{table}[{indexes.setdefault(use[1], len(indexes))}]", source)
    return f"extern PyObject *{table}[];\n{source}", list(indexes)


def fill_literal_tables(source: str, tables: dict[str, list[str]]) -> str:
    """The library's main file, which now also defines the units' tables and fills them from mypyc's."""
    if source.count(LITERALS_READY) != 1:
        raise SystemExit("mypyc initializes its literals in a new way: see docs/design/internals.md")
    definitions = "".join(
        f"PyObject *{table}[{len(indexes)}];\nstatic const int {table}_from[] = {{{','.join(indexes)}}};\n"
        for table, indexes in tables.items()
    )
    loops = "".join(
        f"\n    for (int i = 0; i < {len(indexes)}; i++) {table}[i] = CPyStatics[{table}_from[i]];"
        for table, indexes in tables.items()
    )
    return definitions + source.replace(LITERALS_READY, loops + LITERALS_READY)


def group_by_size(sources: dict[str, str]) -> Iterator[list[str]]:
    """Group modules into units of about UNIT_BYTES. No unit spans top-level packages, so growth regroups only one."""
    group: list[str] = []
    size = 0
    for module in sorted(sources):
        if group and (
            size + len(sources[module]) > UNIT_BYTES or module.split(".")[1] != group[0].split(".")[1]
        ):
            yield group
            group, size = [], 0
        group.append(module)
        size += len(sources[module])
    if group:
        yield group


def make_units(
    c_dir: Path, group: str, modules: list[str], fast: Set[str], intrinsics: str, simd: str = ""
) -> Iterator[Unit]:
    """The fast units first; the last one is the library's main file. Only callers of `simd` get that header."""

    def read(name: str) -> str:
        return HEADER_INCLUDE.sub("", (c_dir / name).read_text(encoding="utf-8"))

    declarations = Declarations("".join(read(name.format(group=group)) for name in HEADERS))
    sources = {module: read(f"__native_{module.replace('.', '___')}.c") for module in modules}
    looked_up = {name for source in sources.values() for name in rewriting.names_looked_up(source)}
    simd_functions = set(re.findall(r"\bintrinsic_\w+\(", simd))
    tables: dict[str, list[str]] = {}
    for is_fast in (True, False):
        for members in group_by_size({name: sources[name] for name in modules if (name in fast) == is_fast}):
            source = "".join(rewriting.shorten_tracebacks(sources[name]) for name in members)
            source = rewriting.shorten_imports(rewriting.remove_literal_comments(source))
            source = rewriting.mark_initializers(source)
            if is_fast:
                source = rewriting.mark_wrappers(source, looked_up)
            table = f"literals_{members[0].replace('.', '___')}"
            source, tables[table] = renumber_literals(source, table)
            headers = intrinsics + simd if any(name in source for name in simd_functions) else intrinsics
            text = declarations.used_by(source) + headers + rewriting.PRELUDE + source
            yield Unit(members[0], text, is_fast)
    source = fill_literal_tables(read(f"__native_{group}.c"), tables)
    yield Unit(group, declarations.used_by(source) + source, False)
