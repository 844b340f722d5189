"""What a starting server removes from the directory of `gossamer.open()`."""

import os

from gossamer.server.embedded_directory import EmbeddedDirectory


def test_only_the_temporary_files_of_ended_rewrites_are_removed(tmp_path):
    kept = {f"temp-rewriteaof-bg-{os.getpid()}.aof", "temp-rewriteaof-bg-999999999.aof.copy", "dump.rdb"}
    for name in (*kept, "temp-rewriteaof-bg-999999999.aof"):
        (tmp_path / name).touch()
    EmbeddedDirectory(str(tmp_path)).remove_leftovers()
    assert set(os.listdir(tmp_path)) == kept
