"""The tools write a file completely or not at all, also with concurrent writers and special files."""

import os

import pytest

from gossamer.ops.common.whole_file import WholeFile


def test_a_file_gets_its_name_only_when_complete(tmp_path):
    (tmp_path / "name.incomplete").write_bytes(b"of a run that was killed, and longer")
    with WholeFile(tmp_path / "name") as file:
        file.write(b"new")
        assert not (tmp_path / "name").exists()
    assert {path.name: path.read_bytes() for path in tmp_path.iterdir()} == {"name": b"new"}


def test_an_aborted_write_keeps_the_old_file(tmp_path):
    (tmp_path / "name").write_bytes(b"old")
    with pytest.raises(ZeroDivisionError), WholeFile(tmp_path / "name") as file:
        file.write(b"new")
        raise ZeroDivisionError
    assert {path.name: path.read_bytes() for path in tmp_path.iterdir()} == {"name": b"old"}


def test_two_runs_do_not_mix(tmp_path):
    with WholeFile(tmp_path / "name") as first:
        first.write(b"first")
        with pytest.raises(OSError, match="another run"):
            WholeFile(tmp_path / "name")
    with WholeFile(tmp_path / "name") as second:
        second.write(b"2")
    assert (tmp_path / "name").read_bytes() == b"2"


def test_a_full_disk_leaves_nothing_and_is_an_error(tmp_path, monkeypatch):
    def full(descriptor):
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(os, "fsync", full)
    with pytest.raises(OSError, match="No space"), WholeFile(tmp_path / "name") as file:
        file.write(b"x")
    assert list(tmp_path.iterdir()) == []


def test_links_and_pipes_stay_what_they_are(tmp_path):
    (tmp_path / "link").symlink_to("real")
    with WholeFile(tmp_path / "link") as file:
        file.write(b"x")
    assert (tmp_path / "link").is_symlink() and (tmp_path / "real").read_bytes() == b"x"
    os.mkfifo(tmp_path / "pipe")
    reader = os.open(tmp_path / "pipe", os.O_RDONLY | os.O_NONBLOCK)
    with WholeFile(tmp_path / "pipe") as file:
        file.write(b"through")
    assert os.read(reader, 100) == b"through"
    os.close(reader)
    assert (tmp_path / "pipe").is_fifo() and len(list(tmp_path.iterdir())) == 3
