"""Under the original's name the checks print its verdicts, return its status, and leave the same files."""

import io
import re
import shutil
import subprocess

import pytest

from gossamer.cli.main import run_as_link
from support.servers import packaged_program
from support.wire import encode

SET = encode(["SET", "a", "b"])
STAMPED = b"#TS:3\r\n" + SET + b"#TS:9\r\n" + SET
ABORT_ERRORS = re.compile(
    r"Start .*|.* is (?:not valid.*|valid|empty)|All AOF.*|Successfully.*|Truncate nothing.*|This will.*"
    r"|AOF analyzed: \S+ \S+ \S+|diff=\d+|Failed to truncate.*|has nothing before.*|Aborting.*"
)
CASES = {
    "valid": (SET, SET, "", ""),
    "empty": (SET, b"", "", ""),
    "torn": (SET, SET + SET[:-3], "", ""),
    "fixed": (SET, SET + SET[:-3], "--fix", "y"),
    "refused": (SET, SET + SET[:-3], "--fix", "n"),
    "garbage": (SET, SET + b"garbage\r\n" + SET, "--fix", "y"),
    "not last": (SET + encode(["MULTI"]) + SET, SET, "--fix", "y"),
    "timestamp": (SET, STAMPED, "--truncate-to-timestamp 5", ""),
    "too early": (SET, STAMPED, "--truncate-to-timestamp 1", ""),
    "timestamp in the base": (STAMPED, SET, "--truncate-to-timestamp 5", ""),
}


def original(tool):
    program = packaged_program("valkey-server-9", tool) or shutil.which(f"valkey-{tool}")
    if program is None:
        pytest.skip(f"valkey-{tool} is not installed")
    return program


@pytest.mark.processes
@pytest.mark.parametrize("case", CASES)
def test_check_aof_agrees_with_the_original(case, tmp_path, capsys, monkeypatch):
    base, increment, options, answer = CASES[case]
    files = {"a.1.base.aof": base, "a.1.incr.aof": increment}
    (tmp_path / "a.manifest").write_text("file a.1.base.aof seq 1 type b\nfile a.1.incr.aof seq 1 type i\n")
    words = [*options.split(), str(tmp_path / "a.manifest")]

    def outcome(run):
        for name, content in files.items():
            (tmp_path / name).write_bytes(content)
        status, output = run()
        return status, ABORT_ERRORS.findall(output), [(tmp_path / name).read_bytes() for name in files]

    def theirs():
        done = subprocess.run([original("check-aof"), *words], input=answer, capture_output=True, text=True)
        return done.returncode, done.stdout

    monkeypatch.setattr("sys.stdin", io.StringIO(answer))
    assert outcome(lambda: (run_as_link("valkey-check-aof", words), capsys.readouterr().out)) == outcome(
        theirs
    )


@pytest.mark.parametrize(
    ("end", "status", "verdict"), [(99, 0, "RDB looks OK!"), (-12, 1, "RDB ERROR DETECTED")]
)
def test_check_rdb_prints_the_verdict_that_scripts_look_for(tmp_path, capsys, end, status, verdict):
    content = b"REDIS0009\xfe\x00\x00\x01a\x01b\x00\x01c\x03def\xff" + bytes(8)
    (tmp_path / "dump.rdb").write_bytes(content[:end])
    assert run_as_link("redis-check-rdb", [str(tmp_path / "dump.rdb")]) == status
    output = capsys.readouterr().out
    assert verdict in output and f"[info] {2 - status} keys read" in output
