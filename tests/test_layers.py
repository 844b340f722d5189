"""The layers: imports point down only, without cycles, and nothing below the server does I/O.

The table is ARCHITECTURE.md's. An import inside a function, under TYPE_CHECKING or by import_module() counts like any
other: what is forbidden is the knowledge, not only the loading. Code that needs three things from a higher layer is
passed those three.
"""

import ast
import re
from collections.abc import Iterator
from dataclasses import dataclass
from importlib.util import resolve_name
from pathlib import Path

import pytest

pytestmark = pytest.mark.sources

SOURCES = Path(__file__).resolve().parent.parent / "src"

LAYERS = {
    "base": 0,
    "interpreted_fallback": 7.5,
    "resp": 1,
    "datatypes": 2,
    "rdb": 3,
    "keyspace": 3,
    "commands": 4,
    "config": 4,
    "engine": 5,
    "modules": 6,
    "persistence": 6,
    "replication": 7,
    "cluster": 6,
    "sentinel": 6,
    "system": 7.5,
    "server": 8,
    "ops": 8,
    "client_internals": 8.5,
    "web": 9,
    "testing": 9,
    "embedded": 9,
    "fakeredis": 10,
    "cli": 10,
    "__main__": 11,
}
HIGHEST_LAYER_WITHOUT_IO = 7
ONLY_FOR_MEMORY = ("gossamer.modules.matrices", "mmap")  # it maps no file

# The packages of ops/, as in docs/design/toolbox.md.
OPS_LAYERS = {
    "common": 0,
    "stores": 1,
    "topology": 1,
    "data": 2,
    "files": 3,
    "shell": 3,
    "sampling": 3,
    "backup": 4,
    "cluster": 4,
    "restore": 5,
    "copy": 6,
    "standby": 7,
    "browse": 8,
    "admin": 8,
    "diagnosis": 9,
    "doctor": 10,
    "kubernetes": 10,
    "screens": 11,
}

# Modules by which a process reaches clock, chance, disk, network, threads, other processes or its log.
IO_MODULES = frozenset(
    """asyncio concurrent ctypes datetime fcntl io logging mmap multiprocessing os pathlib queue random
    resource sched secrets select selectors shutil signal socket socketserver ssl subprocess syslog tempfile
    termios threading time urllib uuid uvloop""".split()
)
IO_BUILTINS = frozenset({"open", "print", "input", "breakpoint"})

# What the tools get from ops/common/runtime.py.
RUNTIME_NAMES = re.compile(
    r"(asyncio|concurrent|multiprocessing|queue|random|sched|secrets|select|signal|subprocess|threading|_thread)\.\w.*"
    r"|time\.(time|monotonic|perf_counter|sleep)(_ns)?|datetime\.date(time)?\.(now|utcnow|today)"
    r"|socket\.(socket|socketpair|create_\w+|getaddrinfo|gethostby\w+)|selectors\.\w+Selector|os\.urandom|uuid\.uuid\d"
    r"|gossamer\.system\.(connecting|sockets|events|resolver)\..*"
)
READS_CLOCK_WITH_ARGUMENTS = {"time.strftime": 1, "time.localtime": 0, "time.gmtime": 0, "time.ctime": 0}
# The parts of ops/ that the simulator does not run, with the modules that they may use directly.
OUTSIDE_THE_RUNTIME = {
    "stores": "os queue threading time",  # object stores and SFTP
    "shell.terminal_shell": "subprocess",  # the terminal's pager
    "screens.stat_screen": "subprocess",  # the terminal's shell
    "shell.mass_load": "gossamer",  # `cli --pipe` waits until its socket is writable
    "common.targets": "subprocess",  # a command that prints a password
    "common.tunnel": "subprocess",  # ssh
    "common.tls": "threading",  # OpenSSL at the exit
    "files.rdb_summary": "concurrent multiprocessing",  # reads files on all cores
    "backup.scratch": "signal subprocess threading",  # a temporary server's process
    "backup.scratch_watchdog": "signal time",
    "backup.replay": "socket",  # listens for the temporary server
    "cluster.local": "subprocess",  # `cluster up` starts servers
    "kubernetes.supervisor": "subprocess",  # a pod's server
    "kubernetes.peer_sockets": "gossamer",  # a pod's DNS cache
}


@dataclass(frozen=True)
class Use:
    """One import, or one call of a builtin that does I/O, in a source file."""

    module: str
    target: str
    line: int

    def __str__(self) -> str:
        return f"{self.module}:{self.line} uses {self.target}"


def module_names(root: Path) -> dict[str, Path]:
    names: dict[str, Path] = {}
    for path in sorted((root / "gossamer").rglob("*.py")):
        parts = path.relative_to(root).with_suffix("").parts
        names[".".join(parts[:-1] if parts[-1] == "__init__" else parts)] = path
    return names


def imports_of(module: str, path: Path, known: dict[str, Path]) -> Iterator[Use]:
    package = module if path.stem == "__init__" else module.rpartition(".")[0]
    tree = ast.parse(path.read_text(encoding="utf-8"))
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            for alias in node.names:
                yield Use(module, alias.name, node.lineno)
        elif isinstance(node, ast.ImportFrom):
            base = node.module or ""
            if node.level:
                above = package.split(".")[: len(package.split(".")) - node.level + 1]
                base = ".".join([*above, *([base] if base else [])])
            for alias in node.names:
                submodule = f"{base}.{alias.name}"
                target = submodule if submodule in known else base
                yield Use(module, target, node.lineno)
        elif isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id in IO_BUILTINS:
            yield Use(module, f"{node.func.id}()", node.lineno)
        elif isinstance(node, ast.Call) and node.args and isinstance(name := node.args[0], ast.Constant):
            if getattr(node.func, "attr", getattr(node.func, "id", "")) in ("import_module", "__import__"):
                yield Use(module, resolve_name(name.value, package), node.lineno)


def all_uses(root: Path) -> list[Use]:
    known = module_names(root)
    return [use for module, path in known.items() for use in imports_of(module, path, known)]


def part_of(module: str) -> str | None:
    """The top-level package that a module belongs to; None for the package itself and for foreign modules."""
    parts = module.split(".")
    return parts[1] if parts[0] == "gossamer" and len(parts) > 1 else None


def ops_part_of(module: str) -> str | None:
    if not module.startswith("gossamer.ops."):
        return None
    return module.removeprefix("gossamer.ops.").partition(".")[0]


def upward_imports(uses: list[Use]) -> list[str]:
    found = []
    for layers, part in ((LAYERS, part_of), (OPS_LAYERS, ops_part_of)):
        for use in uses:
            above, below = part(use.module), part(use.target)
            if above is None or below is None or above == below:
                continue
            if layers[below] >= layers[above]:
                found.append(f"{use}: {above} is layer {layers[above]}, {below} is layer {layers[below]}")
    return found


def io_below_the_server(uses: list[Use]) -> list[str]:
    found = []
    for use in uses:
        part = part_of(use.module)
        if part is None or LAYERS[part] > HIGHEST_LAYER_WITHOUT_IO:
            continue
        top = use.target.partition(".")[0]
        does_io = top in IO_MODULES or use.target.removesuffix("()") in IO_BUILTINS
        if does_io and (use.module, top) != ONLY_FOR_MEMORY:
            found.append(str(use))
    return found


def cycles(uses: list[Use]) -> list[str]:
    graph: dict[str, set[str]] = {}
    for use in uses:
        if part_of(use.target) is not None and use.target != use.module:
            graph.setdefault(use.module, set()).add(use.target)
    found: list[str] = []
    finished: set[str] = set()

    def visit(module: str, trail: list[str]) -> None:
        if module in trail:
            found.append(" -> ".join([*trail[trail.index(module) :], module]))
            return
        if module in finished:
            return
        for target in sorted(graph.get(module, ())):
            visit(target, [*trail, module])
        finished.add(module)

    for module in sorted(graph):
        visit(module, [])
    return found


@pytest.fixture(scope="module")
def uses() -> list[Use]:
    return all_uses(SOURCES)


def test_only_the_keyspace_knows_how_keys_are_stored() -> None:
    members = "table|tables|table_of|by_slot|enter|enter_random|values_bytes|keep_access|insert_value"
    reaches_in = re.compile(rf"(?:db|database|databases\[[^]]*\])\.(?:{members})\b")
    found = [
        f"{module}: {line.strip()}"
        for module, path in module_names(SOURCES).items()
        if part_of(module) != "keyspace"
        for line in path.read_text(encoding="utf-8").splitlines()
        if reaches_in.search(line)
    ]
    assert found == []


def test_outside_the_keyspace_the_cursor_is_used_only_by_methods_that_check_it() -> None:
    modules = module_names(SOURCES)
    tree = ast.parse(modules["gossamer.keyspace.database"].read_text(encoding="utf-8"))
    unchecked = {
        node.name
        for node in ast.walk(tree)
        if isinstance(node, ast.FunctionDef)
        and "found" in node.name
        and "check_cursor(" not in ast.unparse(node)
    }
    assert "discard_found" in unchecked and "found_value" not in unchecked
    call = re.compile(rf"(?<!table)\.(?:{'|'.join(unchecked)})\(")
    found = [
        f"{module}: {match[0]}"
        for module, path in modules.items()
        if part_of(module) not in ("keyspace", "datatypes")
        for match in call.finditer(path.read_text(encoding="utf-8"))
    ]
    assert found == []


def test_lower_layers_import_only_the_catalog_of_modules_by_name() -> None:
    named = {
        match[1]
        for module, path in module_names(SOURCES).items()
        if LAYERS.get(part_of(module) or "", LAYERS["modules"]) < LAYERS["modules"]
        for match in re.finditer(r'Lazy\("([\w.]+):', path.read_text(encoding="utf-8"))
    }
    assert named == {"catalog"}


def test_c_code_makes_only_the_system_calls_that_the_architecture_lists() -> None:
    call = re.compile(
        r"(?<![\w.>])(f?open|f?read|f?write|f?printf|socket|connect|recv\w*|send\w*|sigaction|signal|timer_\w+"
        r"|clock_gettime|gettimeofday|time|rand|random|getrandom|fork)\("
    )
    found = {
        (path.name, name)
        for path in (SOURCES / "gossamer").rglob("*.[ch]")
        for name in call.findall(re.sub(r"/\*.*?\*/", "", path.read_text(encoding="utf-8"), flags=re.S))
    }
    assert found == {
        *[("intrinsics.h", name) for name in ("recv", "send", "sendmsg")],
        *[("socket_calls.c", name) for name in ("recv", "send", "sendmsg", "clock_gettime")],
        ("socket_calls.c", "send_all"),  # a function of its own
        *[("lua_watch.h", name) for name in ("sigaction", "timer_create", "timer_delete", "timer_settime")],
    }


def test_only_the_modules_that_the_architecture_lists_use_ctypes_on_memory() -> None:
    on_memory = re.compile(
        r"\.(malloc|calloc|realloc|free|sbrk|mallopt|madvise|mprotect)\b"
        r"|\b(from_address|memmove|memset|w?string_at|memoryview_at|pythonapi|PyDLL)\b|ctypes\.cast|/proc/self/mem\b"
    )
    found = {
        module.removeprefix("gossamer.")
        for module, path in module_names(SOURCES).items()
        if re.search(r"ctypes|c_library", source := path.read_text(encoding="utf-8"))
        and on_memory.search(source)
    }
    assert found == {
        "server.process.heap",
        "server.process.start_code",
        "system.command_line",
        "system.sandbox",
    }


def test_only_the_server_calls_the_intrinsics_that_use_a_socket() -> None:
    users = {
        part_of(module)
        for module, path in module_names(SOURCES).items()
        if re.search(r"intrinsics import (\([^)]*|.*)\b(receive|transmit)", path.read_text(encoding="utf-8"))
    }
    assert users == {"server"}


def test_only_the_topology_package_finds_a_system_again_through_its_other_nodes() -> None:
    """Any of those addresses may lead to another system by then."""
    users = {
        module.removeprefix("gossamer.ops.")
        for module, path in module_names(SOURCES).items()
        if ops_part_of(module) in ("data", "backup", "copy", "standby", "browse", "topology")
        and re.search(r"\bseeds=(?!tracker_of)", path.read_text(encoding="utf-8"))
    }
    assert users == {"topology.tracking"}


def calls_past_the_runtime(source: str) -> set[str]:
    """The uses of RUNTIME_NAMES outside annotations, under whatever name they were imported."""
    tree, imported, found = ast.parse(source), {}, set()
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            imported |= {alias.asname or alias.name.partition(".")[0]: alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom):
            imported |= {alias.asname or alias.name: f"{node.module}.{alias.name}" for alias in node.names}
        node.annotation = node.returns = None

    def full_name(node: ast.AST) -> str:
        if isinstance(node, ast.Attribute):
            return f"{full_name(node.value)}.{node.attr}"
        return imported.get(node.id, "") if isinstance(node, ast.Name) else ""

    for node in ast.walk(tree):
        if isinstance(node, ast.Call):
            if READS_CLOCK_WITH_ARGUMENTS.get(name := full_name(node.func)) == len(node.args):
                found.add(name)
        elif RUNTIME_NAMES.fullmatch(name := full_name(node)):
            found.add(name)
    return found | {name for name in imported.values() if name.startswith("gossamer.ops.common.runtime.")}


def test_the_tools_get_time_connections_and_threads_only_from_their_runtime() -> None:
    found: dict[str, set[str]] = {}
    for module, path in module_names(SOURCES).items():
        if (package := ops_part_of(module)) and module != "gossamer.ops.common.runtime":
            part = package if package in OUTSIDE_THE_RUNTIME else module.removeprefix("gossamer.ops.")
            for name in calls_past_the_runtime(path.read_text(encoding="utf-8")):
                found.setdefault(part, set()).add(name.partition(".")[0])
    assert {part: " ".join(sorted(names)) for part, names in found.items()} == OUTSIDE_THE_RUNTIME


@pytest.mark.parametrize(
    "source",
    [
        "from time import sleep as pause\npause(1)",
        "import time\ndef f(now=time.monotonic): ...",
        "import time\ntime.strftime('%H')",
        "import threading\nclass Reader(threading.Thread): ...",
        "from datetime import datetime\ndatetime.now()",
        "from gossamer.ops.common.runtime import sleep",
    ],
)
def test_a_planted_call_past_the_runtime_is_caught(source: str) -> None:
    assert len(calls_past_the_runtime(source)) == 1


def sends_promotion(source: str) -> bool:
    """Whether it builds a request that promotes a server. Advice that is only printed does not count."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Call) and getattr(node.func, "id", "") != "cli_command":
            items = node.args
        else:
            items = getattr(node, "elts", [])
        if len(items) > 4 and all(isinstance(each, ast.Constant) for each in items):
            continue  # a table of command names
        values = [each.value for each in items if isinstance(each, ast.Constant)]
        words = {each.decode("latin-1") if isinstance(each, bytes) else each for each in values}
        if "DRYRUN" not in words and any(
            each <= words for each in ({"FAILOVER"}, {"NO", "ONE"}, {"QUORUM", "FORCE"})
        ):
            return True
    return False


def test_only_the_topology_package_promotes_a_server() -> None:
    texts = {
        module: path.read_text(encoding="utf-8")
        for module, path in module_names(SOURCES).items()
        if module.startswith(("gossamer.ops.", "gossamer.cli.", "gossamer.web."))
    }
    found = {
        m for m, text in texts.items() if re.search('"(FAILOVER|ONE|FORCE)"', text) and sends_promotion(text)
    }
    assert found == {"gossamer.ops.topology.promotion", "gossamer.ops.topology.sentinel_promotion"}


def imported_names(source: str) -> Iterator[str]:
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            yield from (f"{node.module or ''}.{alias.name}" for alias in node.names)


def test_nothing_imports_a_test_file() -> None:
    """What tests share belongs in tests/support, or in a helper module or conftest.py beside them."""
    files = [
        path
        for folder in ("tests", "tools", "buildtools")
        for path in (SOURCES.parent / folder).rglob("*.py")
    ]
    test_files = {path.stem for path in files if path.stem.startswith("test_")}
    found = [
        f"{path.relative_to(SOURCES.parent)} imports {name}"
        for path in files
        if re.search(r"\b(from|import) .*\btest_", source := path.read_text(encoding="utf-8"))
        for name in imported_names(source)
        if not name.startswith("gossamer.") and test_files.intersection(name.split("."))
    ]
    assert found == []


def test_every_package_has_a_layer() -> None:
    parts = {part_of(module) for module in module_names(SOURCES)} - {None}
    assert parts <= set(LAYERS)


@pytest.mark.slow
def test_imports_point_down_only(uses: list[Use]) -> None:
    assert upward_imports(uses) == []


def test_imports_make_no_cycles(uses: list[Use]) -> None:
    assert cycles(uses) == []


def test_nothing_below_the_server_does_io(uses: list[Use]) -> None:
    assert io_below_the_server(uses) == []


PLANTED = [
    ("cycle", "engine/client.py", "import_module('gossamer.engine.engine').Engine"),
    ("cycle", "engine/client.py", "importlib.import_module('.engine', __package__)"),
    ("io", "engine/client.py", "__import__('time')"),
    ("upward", "datatypes/zsets.py", "from gossamer.keyspace import database"),
    ("upward", "datatypes/zsets.py", "def late() -> None:\n    import gossamer.engine.dispatch"),
    ("upward", "resp/parser.py", "from ..engine import dispatch"),
    ("upward", "cluster/gossip.py", "import gossamer.sentinel.monitor"),
    ("upward", "keyspace/database.py", "from gossamer.rdb import strings"),
    ("upward", "ops/sampling/monitor.py", "from gossamer.server.main import main"),
    ("upward", "ops/common/session.py", "from gossamer.ops.cluster.view import Member"),
    ("upward", "ops/cluster/fix.py", "from gossamer.ops.backup.jobs import run"),
    ("io", "engine/dispatch.py", "import time"),
    ("io", "cluster/gossip.py", "from asyncio import sleep"),
    ("io", "cluster/gossip.py", "import os.path"),
    ("io", "rdb/reader.py", "def load(path: str) -> None:\n    open(path)"),
    ("cycle", "keyspace/expiry.py", "from gossamer.keyspace.database import Database"),
    ("cycle", "keyspace/expiry.py", "def late() -> None:\n    from gossamer.keyspace import database"),
    ("upward", "datatypes/zsets.py", "if TYPE_CHECKING:\n    from gossamer.keyspace import database"),
    ("cycle", "engine/client.py", "if TYPE_CHECKING:\n    from gossamer.engine.engine import Engine"),
]


@pytest.mark.parametrize(("kind", "file", "source"), PLANTED, ids=lambda value: str(value).split("\n")[0])
def test_a_planted_violation_is_caught(tmp_path: Path, kind: str, file: str, source: str) -> None:
    house = {
        "keyspace/database.py": "from gossamer.keyspace.expiry import expire",
        "keyspace/expiry.py": "def expire() -> None: ...",
        "server/main.py": "import socket, time\nfrom gossamer.engine import dispatch",
        "engine/dispatch.py": "from gossamer.base import clock",
        "base/clock.py": "",
        "sentinel/monitor.py": "from gossamer import __version__",
        "rdb/types/strings.py": "",
        "engine/client.py": "",
        "engine/engine.py": "from gossamer.engine.client import Client",
    }

    def findings(files: dict[str, str]) -> dict[str, int]:
        for name, text in files.items():
            path = tmp_path / "gossamer" / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
        uses = all_uses(tmp_path)
        return {
            "upward": len(upward_imports(uses)),
            "io": len(io_below_the_server(uses)),
            "cycle": len(cycles(uses)),
        }

    assert findings(house) == {"upward": 0, "io": 0, "cycle": 0}
    assert findings({**house, file: source}) == {"upward": 0, "io": 0, "cycle": 0, kind: 1}
