"""Every subcommand behind a proxy that omits a section, a field or a command: the result is right, or an error.

The command lines are those of test_every_subcommand.py, which fails if a subcommand has none.
"""

import io
import re
import shlex
import sys
import threading
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

import gossamer
from gossamer.cli.tools import all_subcommands
from support.servers import wait_until
from support.tools.data_path import tool
from support.tools.omissions import COMMAND, SECTION, Omitter
from support.tools.tool_runs import READING, WRITING, Stage
from support.web.browse import Api, ApiError, port_in

pytest.importorskip("zstandard", reason="zstandard is not installed")
pytestmark = pytest.mark.long

SUBCOMMANDS = all_subcommands()
# These must refuse, or find that there is nothing to do.
GUARDED = [
    "restore {dump} {occupied}",
    "restore {dump} {occupied} --if-empty",
    "restore {primary} {occupied} --follow",
    "restore {primary} {primary} --exact",
    "cluster add-node {occupied_node} {cluster}",
    "cli {cli} --stat -r 1",
]
# What a tool says about the data. Monitors may show less, but never something else.
FACTS = re.compile(r"[\d,]+ (?:key|slot|server|problem)s?\b|NOT EQUAL|^names .*", re.MULTILINE)

FINDINGS = re.compile(r"^(?:warning|critical): .*\[(?!down|no-password)(.*)\]$", re.MULTILINE)


class Scene(Stage):
    @property
    def occupied(self):
        server = self.start()
        with server.client() as client:
            client.call("SELECT", 3)
            client.call("SET", "k1", "live")
        return server

    @property
    def occupied_node(self):
        node = self.node
        node.value("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        wait_until(lambda: not node.call("SET", "k1", "live").is_error, 60, "the slots")
        return node

    def outcome(self):
        """The state without what differs between two stages: IDs, ports, times and expiry."""
        servers = []
        for server in filter(lambda each: each.answers(), self.servers):
            info = server.info()
            lines = server.value("CLUSTER", "NODES").splitlines() if info["cluster_enabled"] == "1" else []
            servers.append(
                [info["role"], info.get("quorum_members"), server.value("CONFIG", "GET", "hz"), len(lines)]
                + [
                    info.get("number_of_libraries"),
                    *(line.split()[8:] for line in lines if b"myself" in line),
                ]
                + [(name, text.split(",")[:2]) for name, text in info.items() if re.fullmatch(r"db\d+", name)]
            )
        snapshots = [path for path in self.directory.rglob("*.rdb") if "state" not in path.parts]
        keys = [sorted(tool("rdb", "-c", "justkeys", path)[1].split()) for path in snapshots]
        return sorted(servers, key=str), sorted(keys)


def subcommand_of(line):
    return SUBCOMMANDS.get(" ".join(line.split()[:2])) or SUBCOMMANDS[line.split()[0]]


def connecting(lines):
    return [line for line in lines if subcommand_of(line).needs]


@pytest.fixture
def omitter(monkeypatch):
    monkeypatch.setattr("gossamer.ops.doctor.examination.SAMPLE_INTERVAL_S", 0.01)
    monkeypatch.setattr("sys.stdin", io.StringIO())
    for module in ("backup", "browse", "restore", "standby"):
        monkeypatch.setattr(f"gossamer.cli.{module}.event_on", steering(module))
    return Omitter(monkeypatch)


@pytest.fixture
def new_scene(tmp_path_factory, monkeypatch):
    def new():
        directory = tmp_path_factory.mktemp("scene")
        monkeypatch.chdir(directory)
        monkeypatch.setenv("XDG_STATE_HOME", str(directory / "state"))
        return Scene(directory)

    return new


@contextmanager
def polling(action):
    """Call `action` in a thread until it returns true."""
    is_over = threading.Event()

    def poll():
        while not is_over.wait(0.02) and not action():
            pass

    thread = threading.Thread(target=poll)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()


def steering(module):
    """In place of the signals: end a subcommand that runs until it is stopped, once it has done its work."""

    def list_keys():
        if not (port := port_in(sys.stdout.buffer.getvalue().decode())):
            return False
        with suppress(ApiError, AssertionError):  # the page shows an error
            print("names", sorted(Api(port).names()))
        return True

    @contextmanager
    def event_on(*signals):
        event = threading.Event()
        is_done = {
            "browse": list_keys,
            "backup": lambda: list(Path().rglob("manifest.json")),
            "restore": lambda: signals == ("SIGUSR1",),
            "standby": lambda: sys.stdout.buffer.getvalue(),  # a dry run that would try again
        }[module]
        with polling(lambda: is_done() and not event.set()):
            yield event

    return event_on


def run(scene, line, omitter, omitted=(), *options):
    """The exit status and the output. An exception fails the test."""
    words = shlex.split(re.sub("[<>]|--search-multiple-owners", "", line).replace("0.5 4 --keys", "0.01 2"))
    subcommand = subcommand_of(line)
    if omitted and any("--wait" in option.flags for option in subcommand.all_options()):
        options += ("--wait", "5s")  # to wait in vain is an error too
    at = len(subcommand.name.split())
    omitter.omitted = set(omitted)
    try:
        with polling(scene.restart_if_asked):
            return tool(*words[:at], *options, *words[at:])
    finally:
        omitter.omitted = set()


def is_error(status, output):
    return status == 1 and bool(output.strip())


@pytest.mark.sample(4)
@pytest.mark.parametrize(
    "template",
    [line for line in connecting(READING + WRITING + GUARDED) if not re.search("--pipe|--eval|SET", line)],
)
def test_each_omission_gives_the_same_answer_or_an_error(template, new_scene, omitter):
    """Lines that write are dry runs here, so that one stage serves for all omissions."""
    options = ["--dry-run"] * (template in WRITING)
    with new_scene() as scene:
        line = template.format_map(scene)
        before = scene.outcome()
        omitter.offered.clear()
        expected, output = run(scene, line, omitter, (), *options)
        is_doctor = line.startswith("doctor")  # it may find fewer problems
        facts = (FINDINGS if is_doctor else FACTS).findall
        known = set(facts(output))
        wrong = {}
        used = omitter.used()
        # A guard is tried without each field in turn. Elsewhere fields go together, and are split after an error.
        singles = [each for each in used if each[0] in (SECTION, COMMAND) or template in GUARDED]
        trials = [*([each] for each in singles), [each for each in used if each not in singles]]
        for omitted in filter(None, trials):
            status, output = run(scene, line, omitter, omitted, *options)
            if is_error(status, output):
                if needed := named_in(output, omitted):
                    trials.append([each for each in omitted if each not in needed])
                elif len(omitted) > 1:
                    trials += [omitted[::2], omitted[1::2]]
            elif (status != expected and not is_doctor) or not set(facts(output)) <= known:
                wrong[str(omitted)] = output
        assert not wrong, "\n".join(f"without {omission}:\n{output}" for omission, output in wrong.items())
        assert scene.outcome() == before


@pytest.mark.sample(3)
@pytest.mark.parametrize(
    "template",  # `standby run` tries again for ever, so it ends with neither a result nor an error
    [line for line in connecting(WRITING) if not line.startswith(("cli", "standby run"))],
)
def test_a_change_is_right_or_an_error_whatever_is_omitted(template, new_scene, omitter):
    """Each run needs a new stage. So all fields are omitted at once, except those that an error has asked for."""

    def attempt(omitted):
        with new_scene() as scene:
            line = template.format_map(scene)
            omitter.offered.clear()
            status, output = run(scene, line, omitter, omitted)
            while omitted and is_error(status, output) and (needed := named_in(output, omitted)):
                omitted = [each for each in omitted if each not in needed]
                status, output = run(scene, line, omitter, omitted)  # every tool can be run again
            return status, output, omitter.used(), scene.outcome()

    status, output, used, expected = attempt([])
    assert status == 0, output
    fields = [each for each in used if each[0] not in (COMMAND, SECTION)]
    trials = [fields, *([each] for each in used if each == (SECTION, "Keyspace"))]
    if not re.search("cluster|replicated|node|quorum|group", template):  # these stages take seconds
        trials += [[each] for each in used if each[0] == COMMAND]
    for omitted in trials:
        status, output, _, outcome = attempt(omitted)
        assert is_error(status, output) or (status, outcome) == (0, expected), (omitted, output)


def test_the_tools_read_info_only_through_the_types_without_defaults():
    package = Path(gossamer.__file__).parent
    files = [path for layer in ("ops", "web", "cli") for path in (package / layer).rglob("*.py")]
    parser = re.compile(r"base\.info import .*\b(info_fields|number_in|key_count|copy_in|databases_in)\b")
    assert {path.name for path in files if parser.search(path.read_text("utf-8"))} == {
        "client.py",
        "reports.py",
    }


def named_in(output, omitted):
    names = re.findall(r"has no (?:directive )?([\w-]+)", output)
    return [each for each in omitted if each[1] in names]
