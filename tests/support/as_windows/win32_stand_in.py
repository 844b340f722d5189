"""The functions of gossamer/system/win32.py, made of POSIX calls."""

import fcntl
import os
import resource
import signal
import subprocess
from contextlib import suppress

SHARED = {}  # the inode of each descriptor that open_file() has returned
error_text = os.strerror
replace = os.replace


def descriptors_of(path):
    """This process's descriptors of a file."""
    found = []
    for name in os.listdir("/dev/fd"):
        with suppress(OSError):
            if os.path.samestat(os.fstat(int(name)), os.stat(path)):
                found.append(int(name))
    return found


def is_shared(descriptor):
    return SHARED.get(descriptor) == os.fstat(descriptor).st_ino


def release():
    return os.uname().release


def is_own(path):
    return os.stat(path).st_uid == os.geteuid()


def make_private(path):
    os.chmod(path, 0o700)


def make_private_directory(path):
    os.mkdir(path, 0o700)


def open_file(path, flags, is_private):
    descriptor = os.open(path, flags, 0o600 if is_private else 0o666)
    SHARED[descriptor] = os.fstat(descriptor).st_ino
    return descriptor


def lock(descriptor, shared):
    fcntl.flock(descriptor, (fcntl.LOCK_SH if shared else fcntl.LOCK_EX) | fcntl.LOCK_NB)


def unlock(descriptor):
    fcntl.flock(descriptor, fcntl.LOCK_UN)


def interpret_escape_sequences(descriptor):
    """A POSIX terminal always does."""


def is_running(process_id):
    try:
        os.kill(process_id, 0)
    except ProcessLookupError:
        return False
    return True


def reserve_id(process_id):
    """POSIX systems reuse ids slowly enough for a test."""


def program_and_parent(process_id):
    raise OSError("there are no launchers here")


def set_suspended(process_id, is_suspended):
    os.kill(process_id, signal.SIGSTOP if is_suspended else signal.SIGCONT)


def start_detached(command, **options):
    return subprocess.Popen(command, start_new_session=True, **options)


def resident_bytes():
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024


def system_memory_bytes():
    return os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
