"""The build's cache: shared between trees, bounded, checked at every use, and never a reason for a build to fail."""

import os
import sys

import pytest

from buildtools import library
from buildtools.cache import Cache, default_directory
from buildtools.library import CompiledModules
from buildtools.toolchain import reason_not_to_compile

pytestmark = pytest.mark.sources


def provide(cache, target, key, content=b"output"):
    built = cache.provide(target, key, lambda: target.write_bytes(content))
    assert target.read_bytes() == content
    return built


def test_a_directory_is_restored_elsewhere_without_older_files(tmp_path):
    first, second = tmp_path / "first/out", tmp_path / "second/out"

    def build():
        (first / "package").mkdir(parents=True)
        (first / "package/module.so").write_text("code")

    second.mkdir(parents=True)
    (second / "stale.so").touch()
    assert Cache(tmp_path / "cache").provide(first, "key", build)
    assert not Cache(tmp_path / "cache").provide(second, "key", pytest.fail)
    assert {path.name: path.read_text() for path in second.rglob("*.so")} == {"module.so": "code"}


def test_an_interrupted_step_runs_again(tmp_path):
    cache, target = Cache(tmp_path / "cache"), tmp_path / "out"

    def interrupted():
        target.write_text("partial")
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        cache.provide(target, "key", interrupted)
    assert provide(cache, target, "key")


@pytest.mark.parametrize(
    "damage", [lambda data: b"", lambda data: data[:-1], lambda data: data[:99] + b"?" + data[100:]]
)
def test_a_damaged_entry_is_built_again_and_replaced(tmp_path, capsys, damage):
    cache, target = Cache(tmp_path / "cache"), tmp_path / "out"
    provide(cache, target, "key")
    (entry,) = cache.directory.iterdir()
    entry.write_bytes(damage(entry.read_bytes()))
    assert [provide(cache, target, "key") for _ in range(2)] == [True, False]
    assert "damaged" in capsys.readouterr().err


def test_the_least_recently_used_entries_are_evicted_and_no_other_file(tmp_path):
    cache, target = Cache(tmp_path / "cache", limit=25_000), tmp_path / "out"
    content = os.urandom(10_000)
    for key in ("used", "unused"):
        provide(cache, target, key, content)
    (cache.directory / "notes").write_bytes(content * 9)
    for path in cache.directory.iterdir():
        os.utime(path, (1, 1))
    for key in ("used", "new"):
        provide(cache, target, key, content)
    assert [provide(cache, target, key, content) for key in ("used", "new", "unused")] == [False, False, True]
    assert (cache.directory / "notes").exists()


def test_a_cache_that_cannot_be_written_is_reported_once(tmp_path, capsys):
    (tmp_path / "file").touch()
    cache = Cache(tmp_path / "file/cache")
    assert provide(cache, tmp_path / "out", "key") and provide(cache, tmp_path / "out", "key")
    assert capsys.readouterr().err.count("not cached") == 1


def test_the_environment_places_limits_and_disables_the_cache(tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    assert default_directory() == tmp_path / "gossamer/build"
    monkeypatch.setenv("GOSSAMER_BUILD_CACHE", str(tmp_path))
    monkeypatch.setenv("GOSSAMER_BUILD_CACHE_MB", "5")
    assert (Cache.from_environment().directory, Cache.from_environment().limit) == (tmp_path, 5_000_000)
    monkeypatch.setenv("GOSSAMER_BUILD_CACHE", "off")
    assert Cache.from_environment().directory is None
    monkeypatch.delenv("GOSSAMER_BUILD_CACHE")
    monkeypatch.delenv("XDG_CACHE_HOME")
    monkeypatch.setattr(os.path, "expanduser", str)
    assert Cache.from_environment().directory is None and "no home directory" in capsys.readouterr().err
    monkeypatch.setenv("GOSSAMER_BUILD_CACHE_MB", "5 GB")
    with pytest.raises(SystemExit, match="GOSSAMER_BUILD_CACHE_MB"):
        Cache.from_environment()


@pytest.mark.processes
@pytest.mark.skipif(
    reason_not_to_compile() is not None or sys.platform == "win32", reason="needs a C compiler"
)
def test_an_object_is_shared_between_trees_until_a_flag_or_header_changes(tmp_path, monkeypatch):
    monkeypatch.setenv("GOSSAMER_BUILD_CACHE", str(tmp_path / "cache"))
    monkeypatch.setenv("GOSSAMER_CFLAGS", f"-include {tmp_path}/system.h")

    def compiles(tree, header="#define N 1", flag="-O0", cores=2):
        (tmp_path / "system.h").write_text(header)
        monkeypatch.setattr(library, "CORES", cores)
        build = CompiledModules([], work=tmp_path / tree, quick=True)
        assert build.key([f"-flto={cores}"]) == build.key(["-flto"])
        assert build.compile("unit", "int n = N;", [flag, f"-I{build.translation_dir}/c"]).stat().st_size
        return build.compiled_files == ["unit"]

    assert compiles("first")
    assert not compiles("second", cores=8)
    assert compiles("second", header="#define N 2")
    assert compiles("second", flag="-O1")


@pytest.mark.processes
@pytest.mark.skipif(
    reason_not_to_compile() is not None or sys.platform == "win32", reason="needs a C compiler"
)
def test_an_edit_during_a_build_is_not_cached_under_the_key_of_the_earlier_text(tmp_path, monkeypatch):
    monkeypatch.setenv("GOSSAMER_BUILD_CACHE", "off")
    monkeypatch.setattr(library, "source_of", lambda module: tmp_path / module.rpartition(".")[2])
    texts = {
        "lua_bridge.c": '#include "lua_api.h"\n',
        "lua_api.h": "int n;\n",
        "socket_calls.c": "",
        "intrinsics.h": "",
        "simd.h": "",
    }
    for name, text in texts.items():
        (tmp_path / name).write_text(text)
    build = CompiledModules([], work=tmp_path / "work", quick=True)
    for name in texts:
        (tmp_path / name).write_text("#error edited\n")
    build.build_c_module(library.C_MODULES[0])
    assert build.compiled_files == ["lua_bridge"]
