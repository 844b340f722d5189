"""glibc's heap returns its free pages in short steps."""

import platform
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from support.sanitizer import SANITIZED
from support.servers import server_environment

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(platform.libc_ver()[0] != "glibc" or SANITIZED, reason="needs glibc's allocator"),
]


def run_trial(name: str) -> None:
    program = Path(__file__).with_name("heap_trials.py")
    result = subprocess.run([sys.executable, program, name], capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stderr


def test_a_release_returns_what_malloc_trim_would_in_short_steps() -> None:
    run_trial("release_returns_holes_in_short_steps")


def test_releases_do_not_enlarge_the_heap() -> None:
    run_trial("releases_do_not_enlarge_the_heap")


def test_lending_does_not_end_a_release_early() -> None:
    run_trial("lending_does_not_end_a_release_early")


def test_claimed_blocks_are_freed_in_address_order() -> None:
    run_trial("claimed_blocks_are_freed_in_address_order")


def test_small_holes_make_no_long_list() -> None:
    run_trial("small_holes_make_no_long_list")


def test_a_table_grows_without_a_copy() -> None:
    run_trial("a_table_grows_without_a_copy")


def test_a_graph_grows_without_a_copy() -> None:
    pytest.importorskip("faiss")
    run_trial("a_graph_grows_without_a_copy")


def test_matrices_grow_without_a_copy_and_touch_only_their_new_rows() -> None:
    run_trial("matrices_grow_without_a_copy_and_touch_only_their_new_rows")


# Like tcmalloc, it replaces malloc and takes its memory from the same heap as glibc would.
OTHER_ALLOCATOR = """
#include <string.h>
#include <unistd.h>
void *malloc(size_t n) { size_t *p = sbrk((n + 31) & ~15ul); *p = n; return p + 2; }
void *calloc(size_t a, size_t b) { return malloc(a * b); }
void free(void *p) {}
void *realloc(void *p, size_t n) {
    size_t old = p ? ((size_t *)p)[-2] : 0;
    return memcpy(malloc(n), p, old < n ? old : n);
}
"""


@pytest.mark.skipif(shutil.which("cc") is None, reason="needs a C compiler")
def test_a_preloaded_allocator_keeps_its_heap(tmp_path: Path) -> None:
    library = tmp_path / "allocator.so"
    build = ["cc", "-shared", "-fPIC", "-x", "c", "-", "-o", library]
    subprocess.run(build, input=OTHER_ALLOCATOR, text=True, check=True)
    program = "from gossamer.server.process.heap import take_over_heap; print(take_over_heap())"
    environment = {**server_environment(), "LD_PRELOAD": str(library)}
    assert subprocess.check_output([sys.executable, "-c", program], env=environment, text=True) == "None\n"
