"""Lua's allocator for small blocks (lua_blocks.h) keeps their content, and hides none from AddressSanitizer."""

import subprocess
from pathlib import Path

import pytest

from buildtools.sources import LUA_BRIDGE, source_of
from buildtools.toolchain import compiler_command, reason_not_to_compile

pytestmark = [
    pytest.mark.processes,
    pytest.mark.sources,
    pytest.mark.skipif(reason_not_to_compile() is not None, reason="needs a C compiler"),
]

# usage: program overflow|use-after-free|churn SIZE
PROGRAM = """
#include <stdio.h>
#include "lua_blocks.h"

enum { COUNT = 60000 }; /* enough to fill the rows of the larger sizes */

static void *from_malloc(void *owner, void *old, size_t old_size, size_t size)
{
    if (size > 0) {
        return realloc(old, size);
    }
    free(old);
    return NULL;
}

/* Resize every block at random, three times, and then free it. Prints the rows' most and last bytes in use. */
static int churn(Blocks *blocks, size_t size_max)
{
    static unsigned char *held[COUNT];
    static size_t sizes[COUNT];
    size_t most = 0;
    for (int round = 0; round < 4; round++) {
        for (int i = 0; i < COUNT; i++) {
            size_t size = round < 3 ? rand() % size_max : 0;
            held[i] = allocate_block(blocks, held[i], sizes[i], size);
            for (size_t at = 0; at < size; at++) {
                if (at < sizes[i] && held[i][at] != (unsigned char)(i + at)) {
                    return 1;
                }
                held[i][at] = i + at;
            }
            sizes[i] = size;
        }
        most = blocks->bytes > most ? blocks->bytes : most;
    }
    printf("%zu %zu", most, blocks->bytes);
    return 0;
}

int main(int argc, char **argv)
{
    static Blocks blocks = {.allocate = from_malloc};
    size_t size = atol(argv[2]);
    if (strcmp(argv[1], "churn") == 0) {
        return churn(&blocks, size);
    }
    volatile char *block = allocate_block(&blocks, NULL, 0, size);
    if (strcmp(argv[1], "overflow") == 0) {
        block[size] = 0;
    } else {
        allocate_block(&blocks, (char *)block, size, 0);
        allocate_block(&blocks, NULL, 0, size); /* a row would reuse the block at once */
        block[0] = 0;
    }
    return 0;
}
"""


def build(directory: Path, *flags: str) -> Path:
    source, program = directory / "program.c", directory / "program"
    command = [*compiler_command(), "-w", *flags, f"-I{source_of(LUA_BRIDGE).parent}", source, "-o", program]
    source.write_text("int main(void) { return 0; }")
    if subprocess.run(command, capture_output=True, check=False).returncode:
        pytest.skip(f"the compiler cannot link a program with {' '.join(flags)}")
    source.write_text(PROGRAM)
    subprocess.run(command, check=True)
    return program


def run(program: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    environment = {"ASAN_OPTIONS": "detect_leaks=0:symbolize=0"}
    return subprocess.run([program, *arguments], capture_output=True, text=True, env=environment, check=False)


@pytest.fixture(scope="module")
def sanitized(tmp_path_factory):
    return build(tmp_path_factory.mktemp("blocks"), "-fsanitize=address")


@pytest.mark.parametrize("size", ["1", "40", "192", "193"])
@pytest.mark.parametrize("fault", ["overflow", "use-after-free"])
def test_the_sanitizer_reports_a_fault_in_a_block_of_any_size(sanitized, fault, size):
    assert fault in run(sanitized, fault, size).stderr.partition("ERROR: AddressSanitizer: heap-")[2]


def test_blocks_keep_their_content_when_they_move_between_rows_and_malloc(tmp_path):
    result = run(build(tmp_path, "-O2"), "churn", "220")
    assert result.returncode == 0
    most_bytes, last_bytes = map(int, result.stdout.split())
    assert 1 << 20 < most_bytes <= 12 * (384 << 10) and last_bytes == 0
