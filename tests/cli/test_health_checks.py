"""A simple command imports little, and what replaces the costly imports behaves as they do."""

import dataclasses
import itertools
import pickle
import re
import subprocess
import sys
from urllib.parse import urlsplit

import pytest

from gossamer.base import build
from gossamer.cli.main import hints_at_password
from gossamer.ops.common.targets import Access, Address, Target, split_url
from gossamer.ops.shell.connection import whole_scalar
from gossamer.ops.shell.shell import leading_number
from gossamer.resp.reply_reader import ReplyReader
from support.servers import ServerProcess, server_environment

# Each module costs about a fiftieth of Python's start; `re`, `typing` or `socket` each cost most of it.
MODULES = """__future__ _socket errno gc itertools select gossamer gossamer.cli gossamer.ops gossamer.ops.common
    gossamer.ops.shell gossamer.system""".split()
for package, names in {
    "cli": "connection main options roles runner shell shell_options subcommand tools",
    "ops.common": "channel console errors guard light_dataclasses outcome passwords runtime socket_errors targets",
    "ops.shell": "connection reply_text shell",
    "system": "command_line connecting defaults kind local_sockets",
}.items():
    MODULES += [f"gossamer.{package}.{name}" for name in names.split()]

# A source tree has no librt beside it, so the package needs this import to look for compiled code.
PRELOAD = "" if build.mode() == "compiled" else "from importlib.machinery import EXTENSION_SUFFIXES"
LAUNCHER = f"""import sys
{PRELOAD}
before = set(sys.modules)
del sys.argv[0]
from gossamer.cli.main import main
status = main()
print(*set(sys.modules) - before)
sys.exit(status)"""


@pytest.fixture(scope="module")
def server():
    arguments = ["--requirepass", "pw", "--unixsocket", "socket", "--user", "ada", "on", ">hers", "+ping"]
    with ServerProcess("gossamer", arguments) as server:
        yield server


@pytest.mark.processes
@pytest.mark.parametrize(
    ("line", "variable", "output", "status"),
    [
        ("redis-cli -p PORT ping", "pw", "PONG", 0),
        ("redis-cli -p PORT ping", "", "NOAUTH Authentication required.", 0),
        ("redis-cli -p PORT -e ping", "", "", 1),
        ("redis-cli -p 1 ping", "", "", 1),
        ("valkey-cli -h localhost -p PORT -a pw -n 2 --raw incr ping", "", "1", 0),
        ("gossamer cli -p PORT --user ada --pass hers --no-auth-warning ping", "", "PONG", 0),
        ("redis-cli -u redis://default:pw@127.0.0.1:PORT/1 echo a", "", "a", 0),
        ("redis-cli -s socket get missing", "pw", "", 0),
    ],
)
def test_a_health_check_imports_only_these_modules(server, line, variable, output, status):
    done = subprocess.run(
        [sys.executable, "-c", LAUNCHER, *line.replace("PORT", str(server.port)).split()],
        env=server_environment() | {"REDISCLI_AUTH": variable},
        cwd=server.directory,
        capture_output=True,
        text=True,
    )
    *printed, modules = done.stdout.splitlines()
    assert ("".join(printed), done.returncode) == (output, status), done.stderr
    assert "gossamer.cli.shell" in modules.split()
    if sys.platform == "linux":
        assert set(modules.split()) - set(MODULES) == set()


def joined(parts, most):
    empty = parts[0][:0]
    return (empty.join(each) for count in range(most + 1) for each in itertools.product(parts, repeat=count))


def test_a_whole_scalar_is_what_the_reader_returns():
    kinds = set()
    for kind in b"+-:$*_":
        for rest in joined([b"\r\n", b"\r", b"\n", b"0", b"1", b"-1", b"9" * 18], 5):
            if (scalar := whole_scalar(data := bytes([kind]) + rest)) is not None:
                reader = ReplyReader(1 << 20, True)
                reader.feed(data)
                reply = reader.next()
                assert (reply.kind, reply.text, reply.items) == (scalar.kind, scalar.text, scalar.items), data
                assert reader.buffered_bytes() == 0
                kinds.add(scalar.kind)
    assert kinds == set(b"+-:$_")


def test_the_parsers_agree_with_the_standard_library():
    for rest in joined(["a", ":", "@", "/", "?", "#", " ", "\t"], 4):
        assert split_url(f"redis://{rest}") == tuple(urlsplit(f"redis://{rest}"))
    for text in joined([" ", "+", "-", "0", "12", "x"], 4):
        found = re.match(r"\s*([+-]?)[+-]*([0-9]+)", text)
        assert leading_number(text) == (int(found[1] + found[2]) if found else 0)
    hints = r"^-a|(pass|password|auth2?|setuser)(=|$)|.@|^(\w[\w.-]*|[^/]*:\d+)/[^/]{3}"
    for word in joined(["-", "a", "PASS", "auth2", "=", "@", "/", ":1", "."], 4):
        assert hints_at_password(word) == bool(re.search(hints, word, re.IGNORECASE)), word


def test_light_dataclasses_behave_as_dataclasses():
    named, plain = Address("a", 1, hostname="x"), Address("a", 1)
    assert named == plain != ("a", 1, "") and len({named, plain}) == 1 and plain < Address("a", 2)
    assert repr(named) == "Address(host='a', port=1, path='')" and "pw" not in repr(Access("ada", "pw"))
    assert dataclasses.astuple(dataclasses.replace(named, port=2)) == ("a", 2, "", "x")
    assert pickle.loads(pickle.dumps(Target((named,)))).seeds[0].hostname == "x"
    assert Access().group_members is not Access().group_members
    with pytest.raises(AttributeError):
        named.port = 2
    for ordered, keywords in (((), {}), (("a",), {"host": "a"}), (("a",), {"other": 1}), ("abcde", {})):
        with pytest.raises(TypeError):
            Address(*ordered, **keywords)
