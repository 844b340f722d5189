"""Files behave alike on every system."""

import errno
import os
import runpy
import sys
import types

import pytest

from gossamer.base.errors import ConfigError
from gossamer.config import checks
from gossamer.system import files
from gossamer.system.kind import IS_WINDOWS

BINARY = b"a\nb\r\n\x1a\x00"


def opened(path, mode):
    return open(path, mode, buffering=0, opener=files.open_file)


def test_bytes_are_not_translated_and_appends_go_to_the_end(tmp_path):
    path = tmp_path / "clé"
    path.write_bytes(b"old" * 10)
    with opened(path, "wb") as first, opened(path, "ab") as second:
        first.write(BINARY)
        second.write(BINARY)
    with opened(path, "rb") as file:
        assert files.read_at(file.fileno(), 4, 3) == BINARY[3:]
        assert file.read() == path.read_bytes() == BINARY * 2


def test_errors_have_their_usual_classes(tmp_path):
    with pytest.raises(FileNotFoundError) as caught:
        opened(tmp_path / "a", "rb")
    assert os.fspath(caught.value.filename) == str(tmp_path / "a")
    with opened(tmp_path / "a", "xb"), pytest.raises(FileExistsError):
        opened(tmp_path / "a", "xb")
    with pytest.raises(FileExistsError):
        files.make_private_directory(str(tmp_path))
    with pytest.raises(FileNotFoundError):
        files.replace(str(tmp_path / "b"), str(tmp_path / "a"))


def test_an_open_file_can_be_renamed_and_removed(tmp_path):
    (tmp_path / "b").write_bytes(b"old")
    with opened(tmp_path / "a", "wb") as file:
        file.write(b"1")
        files.replace(str(tmp_path / "a"), str(tmp_path / "b"))
        file.write(b"2")
        files.sync_data(file.fileno())
    with opened(tmp_path / "b", "rb") as file:
        os.unlink(tmp_path / "b")
        assert file.read() == b"12"
    assert os.listdir(tmp_path) == []


def test_locks_are_shared_or_exclusive_and_do_not_hinder_readers(tmp_path):
    path = tmp_path / "lock"
    path.write_bytes(BINARY)
    with opened(path, "ab") as writer, opened(path, "rb") as reader:
        with opened(path, "rb") as other:
            files.lock_file(reader.fileno(), shared=True)
            files.lock_file(other.fileno(), shared=True)
            files.unlock_file(reader.fileno())
            with pytest.raises(BlockingIOError):
                files.lock_file(writer.fileno())
        files.lock_file(writer.fileno())
        with pytest.raises(BlockingIOError):
            files.lock_file(reader.fileno(), shared=True)
        assert reader.read() == BINARY


def test_any_text_becomes_a_file_name(tmp_path):
    name = files.as_file_name('a/b: "c"?d')
    (tmp_path / name).touch()
    assert os.listdir(tmp_path) == [name]


def others_with_access(path):
    if not IS_WINDOWS:
        return os.stat(path).st_mode & 0o077
    import ctypes

    from gossamer.system import win32

    descriptor, text = ctypes.c_void_p(), ctypes.c_wchar_p()
    assert not win32.GetNamedSecurityInfo(str(path), 1, 4, None, None, None, None, ctypes.byref(descriptor))
    describe = win32.SECURITY.ConvertSecurityDescriptorToStringSecurityDescriptorW
    assert describe(descriptor, 1, 4, ctypes.byref(text), None)
    trustees = {entry.rpartition(";")[2] for entry in text.value.rstrip(")").split(")(")}
    return trustees - {
        win32.user_sid(),
        "LA",
        "SY",
        "BA",
    }  # LA: the user, if it is the built-in administrator


def test_private_files_and_directories_admit_no_other_user(tmp_path):
    files.make_private_directory(str(tmp_path / "new"))
    os.close(files.open_file(tmp_path / "file", os.O_WRONLY | os.O_CREAT, 0o600))
    (tmp_path / "copied").mkdir()
    files.make_private(str(tmp_path / "copied"), "the copy")
    assert not any(others_with_access(tmp_path / name) for name in ("new", "file", "copied"))
    assert others_with_access(os.path.abspath(os.sep))


@pytest.mark.skipif(not IS_WINDOWS, reason="a request to Windows")
def test_the_request_that_replaces_an_open_file_names_its_target(tmp_path):
    from gossamer.system import win32

    (tmp_path / "a").write_bytes(b"new")
    (tmp_path / "é𝄞").write_bytes(b"old")
    file_rename_info = 3  # the older request with the same layout, which Wine has too
    assert win32.replace_open_file(str(tmp_path / "a"), str(tmp_path / "é𝄞"), file_rename_info)
    assert [(path.name, path.read_bytes()) for path in tmp_path.iterdir()] == [("é𝄞", b"new")]


@pytest.mark.skipif(IS_WINDOWS, reason="it opens a directory")
@pytest.mark.parametrize(
    ("failure", "calls"), [(0, ["full"]), (errno.ENOTSUP, ["full", "fsync"]), (errno.EIO, None)]
)
def test_on_macos_every_sync_flushes_the_drives_cache(tmp_path, monkeypatch, failure, calls):
    made = []

    def fcntl(descriptor, command):
        made.append(command)
        if failure:
            raise OSError(failure, os.strerror(failure))

    monkeypatch.setattr(files, "sys", types.SimpleNamespace(platform="darwin"))
    monkeypatch.setitem(sys.modules, "fcntl", types.SimpleNamespace(F_FULLFSYNC="full", fcntl=fcntl))
    monkeypatch.setattr(os, "fsync", lambda descriptor: made.append("fsync"))
    for sync, target in ((files.sync_file, 0), (files.sync_data, 0), (files.sync_directory, str(tmp_path))):
        made.clear()
        if calls is None:
            pytest.raises(OSError, sync, target)
        else:
            sync(target)
            assert made == calls


@pytest.mark.parametrize(
    ("text", "on_posix", "on_windows"),
    [
        ("file:///C:/backups", "/C:/backups", "C:/backups"),
        ("file://C:/backups", "C:/backups", "C:/backups"),
        ("file:///backups", "/backups", "/backups"),
        ("/C:/backups", "/C:/backups", "/C:/backups"),
    ],
)
def test_a_file_url_may_name_a_drive(monkeypatch, text, on_posix, on_windows):
    for platform, path in (("linux", on_posix), ("win32", on_windows)):
        monkeypatch.setattr(files, "sys", types.SimpleNamespace(platform=platform))
        assert files.path_of_url(text) == path


@pytest.mark.parametrize("directive", ["dbfilename", "appenddirname", "appendfilename"])
@pytest.mark.parametrize("name", ["..\\up", "C:up", "../up"])
def test_a_file_name_cannot_leave_the_directory_on_windows(monkeypatch, directive, name):
    if not IS_WINDOWS:
        if not checks.__file__.endswith(".py"):
            pytest.skip("Windows runs the interpreted module")
        with monkeypatch.context() as patch:
            patch.setattr(sys, "platform", "win32")
            check_file_name = runpy.run_path(checks.__file__)["check_file_name"]
    else:
        check_file_name = checks.check_file_name
    with pytest.raises(ConfigError, match="can't be a path"):
        check_file_name(directive)(name.encode(), None)
