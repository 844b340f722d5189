"""Long strings and comments, with brackets inside them, are read as the real server reads them."""

import random
import subprocess
import sys

import pytest

from conformance.releases import BY_NAME, RELEASES
from support.in_process.engines import new_client
from support.servers import start_peer

PIECES = [
    "[[",
    "[[",
    "[",
    "]",
    "]]",
    "=",
    "[=[",
    "]=]",
    "]==]",
    "]=",
    "\n",
    "\r\n",
    "\r",
    "--",
    "a",
    '"',
    "'",
    "\\",
]
SHAPES = [
    "return [[%s]]",
    "--[[%s]] return 1",
    "local a = [[%s]]\nerror('which line')",
    "return {[[ [[ ]], '%s'}",
    "--%s\nreturn [[a[[]]",
    "return 1 [[%s]]",
    "--[[ [[ ]] return [=[%s]=]",
    "--[[[[]] return 1 [=[%s]=]",
    "return [[[[]] .. %s",
]
LOADING = "local made, problem = loadstring(ARGV[1]) return made and {pcall(made)} or problem"
LIBRARY = "#!lua name=brackets\nredis.register_function('f', function() %s\nend)"


def requests():
    chance = random.Random(1)
    for shape in SHAPES * 30:
        text = shape % "".join(chance.choices(PIECES, k=chance.randint(0, 5)))
        yield from [("EVAL", text, 0), ("SCRIPT", "LOAD", text), ("EVAL", LOADING, 0, text)]
        yield from [("FUNCTION", "LOAD", "REPLACE", LIBRARY % text), ("FCALL", "f", 0)]


# The Valkey 8.0 that Debian builds refuses `[[` in these places, as a standard Lua 5.1 does.
@pytest.mark.peers
@pytest.mark.parametrize("compat", [name for name in RELEASES if name != "valkey:8.0"])
def test_values_errors_and_digests_are_those_of_the_real_server(compat):
    ours, tried = new_client(BY_NAME[compat]), list(requests())
    with start_peer(compat) as server, server.client() as theirs:
        for request, expected in zip(tried, theirs.pipeline(tried), strict=True):
            if (
                expected.is_error
            ):  # the real FUNCTION LOAD leaves line breaks in its error, which RESP forbids
                assert ours.raw(*request).split() == expected.raw.split(), request
            else:
                assert ours.call(*request) == expected, request


def test_a_long_comment_or_string_may_contain_opening_brackets():
    script = "--[[ Returns [[id, score], ...] ]] return {[[[[]%a]], loadstring('return [[a[[]=]]')()}"
    assert new_client().answer("EVAL", script, 0) == [b"[[]%a", b"a[[]="]


@pytest.mark.processes
def test_they_are_accepted_without_luajit():
    program = """if True:
        import sys
        sys.modules["lupa.luajit21"] = None
        import gossamer
        with gossamer.Server() as server:
            print(server.execute("EVAL", "return [[a[[]] .. loadstring('return [[b[[]]')()", 0).decode())
    """
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "a[[b[[\n"
