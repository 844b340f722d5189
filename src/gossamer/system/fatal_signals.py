"""Handlers for the signals of a crash, installed through the C library: Python's own would run too late.

Windows gets none. There, faulthandler would also report each error in a Lua script, which LuaJIT raises as a system
exception.
"""

import contextlib
import ctypes
import faulthandler
import os
import signal
import sys
from collections.abc import Callable
from typing import Final

from gossamer.system.resources import c_library
from gossamer.system.signals import signals_named

FATAL: Final = signals_named("SIGSEGV", "SIGBUS", "SIGFPE", "SIGILL", "SIGABRT")
FRAMES_MAX: Final = 100
STACK_BYTES: Final = 1 << 20
REPORT_MAX_S: Final = 10  # after this, SIGALRM ends the process
HANDLER: Final = ctypes.CFUNCTYPE(None, ctypes.c_int)


class LinuxStack(ctypes.Structure):
    _fields_ = (("address", ctypes.c_void_p), ("flags", ctypes.c_int), ("size", ctypes.c_size_t))


class BsdStack(ctypes.Structure):
    _fields_ = (("address", ctypes.c_void_p), ("size", ctypes.c_size_t), ("flags", ctypes.c_int))


def signal_stack(platform: str, address: int, size: int) -> ctypes.Structure:
    """A stack_t. macOS and the BSDs have the size before the flags."""
    return (LinuxStack if platform == "linux" else BsdStack)(address=address, size=size)


class FatalSignals:
    """Calls `report` with the signal's number, on an alternate stack; then the signal ends the process."""

    def __init__(self, report: Callable[[int], None]) -> None:
        self.report = report
        self.handler = HANDLER(self.on_signal)
        self.stack = ctypes.create_string_buffer(STACK_BYTES)

    def configure(self, enabled: bool, descriptor: int) -> None:
        """Install or remove the handlers. faulthandler runs first, and writes to the descriptor if there is one."""
        if sys.platform == "win32":
            return
        library = c_library()
        faulthandler.disable()
        for number in FATAL:
            library.signal(int(number), self.handler if enabled else None)
        if enabled:
            if descriptor >= 0:
                faulthandler.enable(descriptor, c_stack=False)  # our handler writes that stack
            stack = signal_stack(sys.platform, ctypes.addressof(self.stack), STACK_BYTES)
            library.sigaltstack(ctypes.byref(stack), None)

    def on_signal(self, number: int) -> None:
        if sys.platform != "win32":
            signal.alarm(REPORT_MAX_S)  # a crash inside malloc may leave its lock held forever
        c_library().signal(number, None)  # libc's signal(): Python's works only in the main thread
        self.report(number)
        os.kill(os.getpid(), number)


def write_native_stack(descriptor: int) -> None:
    """Write the stack of the machine code, if the C library can."""
    with contextlib.suppress(Exception):
        frames = (ctypes.c_void_p * FRAMES_MAX)()
        count = c_library().backtrace(frames, FRAMES_MAX)
        c_library().backtrace_symbols_fd(frames, count, descriptor)
