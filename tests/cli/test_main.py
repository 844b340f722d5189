"""The command line up to the point where a subcommand takes over."""

import os
import subprocess
import sys

import pytest

from gossamer import __version__
from gossamer.base import build
from gossamer.cli.main import main

HEAVY = ("gossamer.engine", "gossamer.server", "asyncio", "ssl", "socket")


def test_version_reports_the_build_mode(capsys):
    assert main(["--version"]) == 0
    said = capsys.readouterr().out
    assert said.startswith(f"gossamer {__version__}\n")
    assert ("compiled: yes\n" if build.compiled() else "compiled: no (interpreted)\n") in said
    assert len(said.splitlines()) <= 4
    assert main(["--version", "--verbose"]) == 0
    assert (build.HOT_MODULES[0] in capsys.readouterr().out) == build.compiled()


def test_help_lists_the_subcommands(capsys):
    assert main([]) == main(["--help"]) == 0
    assert "serve" in capsys.readouterr().out


def test_an_unknown_subcommand_is_a_usage_error(capsys):
    assert main(["sevre"]) == 2
    assert "no such subcommand: sevre" in capsys.readouterr().err
    assert main(["--port"]) == 2


@pytest.mark.processes
def test_version_imports_nothing_heavy():
    code = (
        "import sys; from gossamer.cli.main import main; main(['--version']); print(*sys.modules, sep='\\n')"
    )
    said = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout
    loaded = set(said.splitlines())
    assert not [name for name in HEAVY if name in loaded]


def end_with_output(words, output):
    """Status and complaints of a run whose standard output is `output`."""
    code = f"import sys; from gossamer.cli.main import main; sys.exit(main({words!r}))"
    done = subprocess.run([sys.executable, "-c", code], stdout=output, stderr=subprocess.PIPE, text=True)
    return done.returncode, done.stderr


@pytest.mark.processes
@pytest.mark.parametrize("words", [["--version"], ["--help"], ["check-rdb", "--help"], ["cli", "--help"]])
def test_a_closed_pipe_prints_no_traceback(words):
    reader, writer = os.pipe()
    os.close(reader)
    status, said = end_with_output(words, writer)
    os.close(writer)
    assert (status != 0, said) == (True, "")


@pytest.mark.processes
def test_a_full_disk_is_reported():
    with open("/dev/full", "wb") as full:
        assert end_with_output(["--version"], full) == (
            1,
            "gossamer: standard output: No space left on device\n",
        )


def test_ctrl_c_while_a_subcommand_is_loaded_ends_it_quietly(monkeypatch, capsys):
    def interrupted(name):
        raise KeyboardInterrupt

    monkeypatch.setattr("gossamer.cli.main.find", interrupted)
    assert main(["cli"]) == 130
    assert capsys.readouterr() == ("", "")


@pytest.mark.processes
@pytest.mark.parametrize(
    ("line", "status"), [("cli ./absent.sock <&-", 0), ("--version >&-", 0), ("cli --nosuch 2>&-", 1)]
)
def test_a_closed_standard_stream_is_like_the_null_device(line, status):
    done = subprocess.run(["sh", "-c", f'"$0" -m gossamer {line}', sys.executable], capture_output=True)
    assert (done.returncode, done.stdout) == (status, b"") and b"Traceback" not in done.stderr
