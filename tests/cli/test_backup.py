"""The arguments of `gossamer backup` and `gossamer restore`, and their exit status."""

from __future__ import annotations

import argparse
import sys
from datetime import datetime
from pathlib import Path

import pytest

from gossamer.cli.main import main
from gossamer.cli.values import duration_s, moment_ms
from ops.backup.released import STORES


@pytest.mark.parametrize(
    ("text", "seconds"), [("90", 90), ("90s", 90), ("1.5h", 5400), ("26h", 93600), ("7d", 604800)]
)
def test_times_are_read_with_their_units(text: str, seconds: float) -> None:
    assert duration_s(text) == seconds


@pytest.mark.parametrize("text", ["", "h", "-1h", "1y", "nan", "1e9"])
def test_invalid_times_are_rejected(text: str) -> None:
    with pytest.raises(argparse.ArgumentTypeError):
        duration_s(text)


def test_a_time_without_a_zone_is_local() -> None:
    here = datetime(2026, 11, 22, 7).astimezone()
    assert moment_ms("2026-11-22 07:00:00") == here.timestamp() * 1000
    assert moment_ms("2026-11-22T07:00:00Z") == 1795330800000
    assert moment_ms("2026-11-22T08:00:00.5+01:00") == 1795330800500
    with pytest.raises(argparse.ArgumentTypeError):
        moment_ms("yesterday")


@pytest.mark.parametrize(
    "words",
    [
        ["backup", "127.0.0.1"],
        ["backup", "127.0.0.1", "x", "--keep", "daily"],
        ["backup", "list"],
        ["restore", "x", "127.0.0.1", "--ttl", "double"],
        ["restore", "x", "127.0.0.1", "--to", "soon"],
    ],
)
def test_a_usage_error_exits_with_2(words: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    assert main(words) == 2
    assert "usage:" in capsys.readouterr().err


def test_an_empty_store_fails_the_age_check_and_has_nothing_to_restore(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    pytest.importorskip("zstandard", reason="zstandard is not installed")
    place = str(tmp_path)
    assert main(["backup", "list", place]) == 3
    assert main(["backup", "list", place, "--json"]) == 0
    assert main(["backup", "list", place, "--max-age", "1h"]) == 3
    assert main(["backup", "verify", place]) == 1
    assert main(["restore", place, "127.0.0.1:1"]) == 1
    assert main(["restore", place, "127.0.0.1:1", "--if-backup-exists"]) == 0
    assert "nothing to do" in capsys.readouterr().out


def test_an_unreachable_server_is_named(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["backup", "127.0.0.1:1", str(tmp_path)]) == 1
    assert "127.0.0.1:1" in capsys.readouterr().err
    assert list(tmp_path.iterdir()) == []


def test_a_missing_library_is_no_verdict_on_the_backup(monkeypatch, capsys):
    monkeypatch.setitem(sys.modules, "zstandard", None)
    assert main(["backup", "verify", str(STORES / "cluster-archive")]) == 1
    errors = capsys.readouterr().err
    assert "zstandard>=" in errors and "FAILED" not in errors and "textual" not in errors
