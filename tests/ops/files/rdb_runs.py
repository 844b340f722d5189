"""Runs of `gossamer rdb`, and key names that need escaping."""

import pytest

from gossamer.cli.main import main

HOSTILE = [
    b"=cmd()",
    b"@SUM(1)",
    b"<script>alert(1)</script>",
    b"a,b",
    b'say "x"',
    b"two\nlines",
    b"\x1b]0;x\x07",
    b"",
]


def run(capfd: pytest.CaptureFixture[str], *words: object) -> str:
    status = main(["rdb", *map(str, words)])
    out, error = capfd.readouterr()
    assert (status, error) == (0, "")
    return out
