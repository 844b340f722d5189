"""Marks the lines and branches that run, in every Python process that tools/coverage starts.

coverage.py's own collector parses the sources in each process and saves when the process exits: that costs more than
most test servers do, and a killed server saves nothing. Here each function has one memory-mapped file, shared by all
processes: a byte for each byte of its bytecode, then one for each line. tools/coverage_report.py reads them.
"""

import mmap
import os
import sys
import zlib
from types import CodeType

ROOT = os.path.dirname(os.path.dirname(os.path.realpath(__file__)))
SOURCES = os.path.join(ROOT, "src", "gossamer", "")
MARKS = os.path.join(ROOT, "build", "coverage", "marks")

monitoring, events = sys.monitoring, sys.monitoring.events
TOOL, DISABLE = monitoring.COVERAGE_ID, monitoring.DISABLE
maps: dict[int, tuple[mmap.mmap, CodeType]] = {}  # by id(), which the code object keeps from being reused


def marks_path(code: CodeType) -> str:
    module = code.co_filename.removeprefix(SOURCES).replace(os.sep, ".")
    checksum = zlib.crc32(code.co_code + code.co_linetable)  # two lambdas may share a line
    return os.path.join(MARKS, f"{module}-{code.co_firstlineno}-{checksum:x}")


def started(code: CodeType, offset: int, open=os.open, close=os.close, resize=os.ftruncate) -> object:
    """The system calls are bound early, because tests replace them."""
    if code.co_filename.startswith(SOURCES) and id(code) not in maps:
        size = len(code.co_code) + max(line or 0 for _, _, line in code.co_lines()) + 1
        try:
            descriptor = open(marks_path(code), os.O_RDWR | os.O_CREAT, 0o666)
            try:
                resize(descriptor, size)
                maps.setdefault(id(code), (mmap.mmap(descriptor, size, trackfd=False), code))
            finally:
                close(descriptor)
        except OSError:  # a test has used up the descriptors or changed the user; the next call tries again
            return None
        wanted = events.LINE | events.BRANCH_LEFT | events.BRANCH_RIGHT | events.PY_RETURN
        monitoring.set_local_events(TOOL, code, wanted)
    return DISABLE


def mark(code: CodeType, position: int) -> object:
    maps[id(code)][0][position] = 1
    return DISABLE


monitoring.use_tool_id(TOOL, "tools/coverage")
monitoring.register_callback(TOOL, events.PY_START, started)
monitoring.register_callback(TOOL, events.LINE, lambda code, line: mark(code, len(code.co_code) + line))
monitoring.register_callback(TOOL, events.PY_RETURN, lambda code, offset, _: mark(code, offset))
monitoring.register_callback(TOOL, events.BRANCH_LEFT, lambda code, offset, _: mark(code, offset))
monitoring.register_callback(TOOL, events.BRANCH_RIGHT, lambda code, offset, _: mark(code, offset + 1))
monitoring.set_events(TOOL, events.PY_START)
