"""Counts, plurals and sizes have one form in all messages of the tools."""

import ast
import re
from itertools import pairwise
from pathlib import Path

import pytest

import gossamer
from gossamer.cli.config import plain_value
from gossamer.cli.values import size_bytes
from gossamer.ops.common.amounts import number_of, size_text
from support.tools.manager import run_tool

SOURCE = Path(__file__).parents[2] / "src" / "gossamer"
NOUNS = """backups batches bytes calls changes clients commands connections copies databases days elements entries
    errors failures fields files findings flushes hashes indexes items keys libraries members messages nodes notices
    parts pods ports primaries problems replicas requests risks scripts segments Sentinels servers shards slots
    snapshots steps times users values warnings writes""".split()
KNOWN_PLURAL = re.compile(rf" (?:(?:more|other|new|old|open|slow|such) )?(?:{'|'.join(NOUNS)})\b")
ANY_PLURAL = re.compile(r" (?!(?:as|has|is|less|was)\b)(?:[a-z]{2,}s|are|were)\b")
OTHER_FORM = re.compile(r" ?[KMGT]i?B\b|(?: \w+)+\(s\)")
IS_COUNT = re.compile(r"(len|sum)\(|.*count(\(\))?$")
# Scripts read these lines of redis-cli and the check tools: a file, and the texts that follow a value there.
EXEMPT = {
    "ops/admin/config_losses.py": (" keys at the next writes", " keys$"),
    "ops/cluster/check.py": (
        " keys |",
        " slots |",
        " keys in $",
        " keys per",
        " slots)",
        " additional",
        " owners",
    ),
    "ops/cluster/create.py": (" nodes", " replicas per node", " slots) master"),
    "ops/cluster/data.py": (" bytes",),
    "ops/cluster/importing.py": (" keys from DB",),
    "ops/cluster/rebalance.py": (" nodes. Total", " slots from"),
    "ops/cluster/reshard.py": (" slots.",),
    "ops/files/redis_output.py": ("",),
    "ops/shell/key_sampling.py": ("",),
    "ops/shell/modes.py": ("",),
}


def bypasses(source):
    """The line and the following text of each value that an f-string puts before a fixed plural or a size unit."""
    if not re.search(r'\}(?: ?[KMGT]i?B| (?:\w+ )?\w+\(?s\b| are| were| "\n)', source):  # saves parsing it
        return
    for node in ast.walk(ast.parse(source)):
        for field, after in pairwise(node.values) if isinstance(node, ast.JoinedStr) else ():
            if not (isinstance(field, ast.FormattedValue) and isinstance(after, ast.Constant)):
                continue
            value, text = ast.unparse(field.value), after.value
            if value.isupper() or value.startswith("number_of("):  # the author knows a constant's number
                continue
            is_count = IS_COUNT.match(value) or (
                field.format_spec and ".0f" in ast.unparse(field.format_spec)
            )
            if KNOWN_PLURAL.match(text) or OTHER_FORM.match(text) or (is_count and ANY_PLURAL.match(text)):
                yield node.lineno, text


def test_no_message_has_its_own_form_of_a_count_or_size():
    paths = [path for package in ("cli", "ops", "web") for path in (SOURCE / package).rglob("*.py")]
    found = [
        f"{path.relative_to(SOURCE)}:{line}: {text}"
        for path in paths
        for line, text in bypasses(path.read_text("utf-8"))
        if not f"{text}$".startswith(EXEMPT.get(path.relative_to(SOURCE).as_posix(), ()))
    ]
    assert paths
    assert not found, "use number_of or size_text of ops/common/amounts.py:\n" + "\n".join(found)


def test_the_search_tells_counts_from_other_values():
    for text in ("{n} keys", "{n} more keys", "{len(a)} pears", "{n:.0f} were lost", "{n} key(s)", "{n} MB"):
        assert list(bypasses(f'f"{text}"')), text
    for text in ("{server} follows", "{LIMIT} keys", "{n:.0f} ms", "{number_of(n, 'key')} changes"):
        assert not list(bypasses(f'f"{text}"')), text


def separators(source):
    """The lines that format a number with thousands separators, or have such a number in a message."""
    if not re.search(r"""[,_](\.\d+)?[dfg%]?\}|\d,\d{3}|format\(""", source):  # saves parsing it
        return
    nodes = list(ast.walk(ast.parse(source)))
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    for node in nodes:
        specification = []
        if isinstance(node, ast.FormattedValue) and node.format_spec:
            specification = node.format_spec.values
        elif isinstance(node, ast.Call) and getattr(node.func, "id", "") == "format":
            specification = node.args[1:]
        elif isinstance(node, ast.Constant) and isinstance(node.value, str) and node not in docstrings:
            if re.search(r"\d,\d{3}\b|\{\w*:[<>+\d]*[,_]", node.value):
                yield node.lineno
        if any(isinstance(part, ast.Constant) and {",", "_"} & set(part.value) for part in specification):
            yield node.lineno


def test_no_message_has_thousands_separators():
    packages = ("cli", "ops", "web", "base", "rdb", "datatypes", "replication")  # the tools print their texts
    paths = [path for package in packages for path in (SOURCE / package).rglob("*.py")]
    found = [f"{path}:{line}" for path in paths for line in separators(path.read_text("utf-8"))]
    assert paths
    assert not found, "scripts need plain digits:\n" + "\n".join(found)


def test_the_search_finds_every_way_to_write_separators():
    for code in ('f"{n:,}"', 'f"{n:>{w},.1f}"', 'f"{n:_}"', '"{:,}".format(n)', 'format(n, ",")', '"16,384"'):
        assert list(separators(f"print({code})")), code


def test_a_noun_agrees_with_the_number_as_it_is_printed():
    assert [number_of(n, "key") for n in (0, 1, 1.2, 20_000)] == ["0 keys", "1 key", "1 key", "20000 keys"]
    assert [number_of(n, "copy is", "copies are") for n in (1, 2)] == ["1 copy is", "2 copies are"]


@pytest.mark.parametrize("size", [0, 1, 1023, 1000 << 10, 200 << 20, 3 << 50])
def test_options_and_directives_accept_a_printed_size(size):
    assert size_bytes(size_text(size)) == int(plain_value("maxmemory", size_text(size))) == size


def test_a_script_reads_plain_counts_from_the_tools(tmp_path):
    dump = tmp_path / "dump.rdb"
    with gossamer.Server() as server:
        server.client().mset({f"job:{number}": 1 for number in range(1234)})
        for line in (
            f"keys count {server.url} job:*",
            f"stat {server.url} 0.1 1",
            f"restore {server.url} {dump} --scan",
            f"rdb {dump}",
            f"check-rdb {dump}",
            f"keys delete {server.url} job:* --yes",
        ):
            status, output, errors = run_tool(line.split())
            assert status == 0 and "1234" in output.split() and "1,234" not in output, (line, output, errors)


def test_the_phrases_that_released_manuals_search_for_are_still_printed():
    with gossamer.Server() as server:
        server.client().set("greeting", "hello")
        counted = run_tool(["keys", "count", server.url, "*"])[1]
        assert "[OK] 1 keys match" in counted and "1 key matches" in counted
        line = f"config set {server.url} maxmemory 1 maxmemory-policy allkeys-lru --yes"
        assert "about 1 of 1 keys" in run_tool(line.split())[1]
