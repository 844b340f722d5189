"""Runs programs with a changed client library, each forked from one process that has imported everything else.

It reads a line of JSON for each program: the directory of the library, and the arguments for Python, which begin with
a file or with `-c`. The program's output goes to files in that directory, and its exit code is printed.
"""

import faulthandler
import gc
import importlib.util
import json
import os
import runpy
import signal
import sys

import gossamer

LIBRARIES = ("redis", "valkey")
TIMEOUT_S = 280


def import_everything_else():
    with gossamer.Server() as server:
        server.execute("PING")
    assert not sys.modules.keys() & {*LIBRARIES, "gossamer.client_internals"}
    for library in filter(importlib.util.find_spec, LIBRARIES):
        importlib.import_module(f"{library}.asyncio")  # for what it imports in turn
    for name in [name for name in sys.modules if name.partition(".")[0] in LIBRARIES]:
        del sys.modules[name]
    gc.collect()
    gc.freeze()


def wait_for_program():
    """Returns only in a child."""
    for line in sys.stdin:
        if (child := os.fork()) == 0:
            return json.loads(line)
        print(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]), flush=True)
    sys.exit()


def run(directory, arguments):
    for descriptor, name in enumerate(("stdout", "stderr"), 1):
        with open(os.path.join(directory, name), "wb") as file:
            os.dup2(file.fileno(), descriptor)
    faulthandler.enable()
    signal.signal(signal.SIGALRM, lambda *arguments: os.abort())  # a hung program prints its stacks
    signal.alarm(TIMEOUT_S)
    sys.path.insert(0, directory)
    if arguments[0] == "-c":
        sys.argv = ["-c", *arguments[2:]]
        exec(arguments[1], {"__name__": "__main__"})
    else:
        sys.argv = arguments
        runpy.run_path(arguments[0], run_name="__main__")


if __name__ == "__main__":
    import_everything_else()
    run(*wait_for_program())
