"""The shell at a pseudo-terminal."""

import gc
import os
import signal
import sys

from campaigns.shells import Person, run_here


class Gate:
    """Holds the import of the editor's library until a byte arrives."""

    def __init__(self, descriptor):
        self.descriptor = descriptor

    def find_spec(self, name, path=None, target=None):
        if name == "prompt_toolkit":
            os.read(self.descriptor, 1)


def at_terminal(shell, history, gate=-1):
    """A user at a new shell; with a gate, its editor is loaded when that opens."""

    def start():
        # A fork of the test process: drop the handler that an earlier test's tool may have left, and the
        # finalizers and collector callbacks in which a KeyboardInterrupt would be swallowed.
        signal.signal(signal.SIGINT, signal.default_int_handler)
        gc.disable()
        os.environ.update(TERM="xterm", REDISCLI_HISTFILE=str(history))
        if gate >= 0:
            for name in [
                name for name in sys.modules if name.startswith(("prompt_toolkit", "gossamer.ops.shell.term"))
            ]:
                del sys.modules[name]
            sys.meta_path.insert(0, Gate(gate))
        run_here(["-p", str(shell.address.port)])

    return Person(start)
