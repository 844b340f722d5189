"""Configuration files on a real disk."""

import os
import stat
import struct
import sys

import pytest

from gossamer.base.disk import Disk
from gossamer.server.config_backend import FileSystemBackend
from support.servers import ServerProcess


def test_a_replaced_file_leaves_no_temporary_file_behind(tmp_path):
    path = tmp_path / "a.conf"
    path.write_bytes(b"old")
    FileSystemBackend().replace_file(os.fsencode(path), b"new" * 100_000)
    assert path.read_bytes() == b"new" * 100_000
    assert os.listdir(tmp_path) == ["a.conf"]
    assert stat.S_IMODE(path.stat().st_mode) & ~0o644 == 0


def test_a_failed_replacement_leaves_the_old_file(tmp_path):
    (tmp_path / "a.conf" / "below").mkdir(parents=True)
    with pytest.raises(OSError):
        FileSystemBackend().replace_file(os.fsencode(tmp_path / "a.conf"), b"new")
    assert os.listdir(tmp_path) == ["a.conf"]


class FullDisk(Disk):
    def create(self, name):
        raise OSError(28, "No space left on device")

    def remove(self, name):
        pass


def test_a_file_is_replaced_through_the_interface_that_tests_can_break(tmp_path):
    (tmp_path / "a.conf").write_bytes(b"old")
    with pytest.raises(OSError, match="No space left"):
        FileSystemBackend(FullDisk()).replace_file(os.fsencode(tmp_path / "a.conf"), b"new")
    assert (tmp_path / "a.conf").read_bytes() == b"old"


def test_patterns_are_expanded_in_order_and_plain_paths_are_not_looked_up(tmp_path):
    for name in ("b.conf", "a.conf", "c.txt"):
        (tmp_path / name).touch()
    found = FileSystemBackend().expand(os.fsencode(tmp_path / "*.conf"))
    assert [os.path.basename(path) for path in found] == [b"a.conf", b"b.conf"]
    assert FileSystemBackend().expand(b"/no/such") == [b"/no/such"]
    assert FileSystemBackend().expand(b"/no/such*") == []


@pytest.fixture
def path(tmp_path):
    """An existing file, while the umask is 022."""
    if sys.platform == "win32":
        pytest.skip("files have no mode")
    umask = os.umask(0o022)
    (tmp_path / "redis.conf").touch()
    yield tmp_path / "redis.conf"
    os.umask(umask)


def rewritten_mode(path, mode):
    path.chmod(mode)
    FileSystemBackend().replace_file(bytes(path), b"requirepass secret\n")
    assert path.read_bytes() == b"requirepass secret\n"
    return stat.S_IMODE(path.stat().st_mode)


@pytest.mark.parametrize("mode", [0o600, 0o640, 0o644], ids=oct)
def test_a_file_keeps_its_mode_despite_a_leftover_temporary_file(path, mode):
    path.with_name(f"{path.name}-{os.getpid()}.tmp").touch()
    assert rewritten_mode(path, mode) == mode


def test_the_umask_narrows_the_mode(path):
    os.umask(0o077)
    assert rewritten_mode(path, 0o644) == 0o600


@pytest.mark.parametrize(
    ("group", "mode", "expected"),
    [
        (-1, 0o600, 0o600),
        (-1, 0o640, 0o640),
        (5678, 0o640, 0o600),
        (5678, 0o604, 0o600),
        (5678, 0o644, 0o644),
    ],
)
def test_nobody_gains_access_to_the_file_of_another_owner(path, group, mode, expected):
    try:
        os.chown(path, 1234, group)
    except OSError:
        pytest.skip("needs root")
    assert rewritten_mode(path, mode) == expected


def set_acl(path, attribute):
    # user::rw-, user:1234:r--, group::---, mask::r--, other::---
    entries = [(1, 6, -1), (2, 4, 1234), (4, 0, -1), (16, 4, -1), (32, 0, -1)]
    acl = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *each) for each in entries)
    try:
        os.setxattr(path, attribute, acl)
    except AttributeError, OSError:
        pytest.skip("the file system has no POSIX ACLs")


def test_the_mask_of_an_acl_does_not_become_the_rights_of_the_group(path):
    set_acl(path, "system.posix_acl_access")
    assert rewritten_mode(path, 0o640) == 0o600


def test_the_default_acl_of_the_directory_adds_no_reader(path):
    set_acl(path.parent, "system.posix_acl_default")
    assert rewritten_mode(path, 0o640) == 0o600


def test_a_link_into_a_private_directory_becomes_a_private_file(path):
    secrets = path.with_name("secrets")
    secrets.mkdir(0o700)
    path.symlink_to(path.rename(secrets / path.name))
    assert rewritten_mode(path, 0o644) == 0o600


@pytest.mark.processes
def test_acl_save_keeps_the_mode(path):
    path.chmod(0o640)
    with ServerProcess("gossamer", ["--aclfile", str(path)]) as server:
        assert server.value("ACL", "SAVE") == b"OK"
    assert path.read_bytes() and stat.S_IMODE(path.stat().st_mode) == 0o640
