"""Calls into Windows, for what Python's standard library does not offer there. Failures are raised as OSError."""

import ctypes
import errno
import functools
import os
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from ctypes import byref
from ctypes.wintypes import BOOL, DWORD, HANDLE, LONG, LPCWSTR, LPVOID, LPWSTR
from typing import TYPE_CHECKING, Any, Final

assert sys.platform == "win32"

import msvcrt  # noqa: E402

if TYPE_CHECKING:
    import subprocess

KERNEL: Final = ctypes.WinDLL("kernel32", use_last_error=True)
SECURITY: Final = ctypes.WinDLL("advapi32", use_last_error=True)
NATIVE: Final = ctypes.WinDLL("ntdll")


def declare(library: Any, name: str, result: Any, *arguments: Any) -> Callable[..., Any]:
    function = getattr(library, name)
    function.restype, function.argtypes = result, arguments
    return function  # type: ignore[no-any-return]


CloseHandle = declare(KERNEL, "CloseHandle", BOOL, HANDLE)
LocalFree = declare(KERNEL, "LocalFree", LPVOID, LPVOID)
CreateFile = declare(KERNEL, "CreateFileW", HANDLE, LPCWSTR, DWORD, DWORD, LPVOID, DWORD, DWORD, HANDLE)
CreateDirectory = declare(KERNEL, "CreateDirectoryW", BOOL, LPCWSTR, LPVOID)
MoveFileEx = declare(KERNEL, "MoveFileExW", BOOL, LPCWSTR, LPCWSTR, DWORD)
SetFileInformation = declare(KERNEL, "SetFileInformationByHandle", BOOL, HANDLE, DWORD, LPVOID, DWORD)
FlushFileBuffers = declare(KERNEL, "FlushFileBuffers", BOOL, HANDLE)
LockFileEx = declare(KERNEL, "LockFileEx", BOOL, HANDLE, DWORD, DWORD, DWORD, DWORD, LPVOID)
UnlockFileEx = declare(KERNEL, "UnlockFileEx", BOOL, HANDLE, DWORD, DWORD, DWORD, LPVOID)
OpenProcess = declare(KERNEL, "OpenProcess", HANDLE, DWORD, BOOL, DWORD)
WaitForSingleObject = declare(KERNEL, "WaitForSingleObject", DWORD, HANDLE, DWORD)
QueryImageName = declare(KERNEL, "QueryFullProcessImageNameW", BOOL, HANDLE, DWORD, LPWSTR, LPVOID)
GetProcessMemoryInfo = declare(KERNEL, "K32GetProcessMemoryInfo", BOOL, HANDLE, LPVOID, DWORD)
GlobalMemoryStatusEx = declare(KERNEL, "GlobalMemoryStatusEx", BOOL, LPVOID)
GetConsoleMode = declare(KERNEL, "GetConsoleMode", BOOL, HANDLE, LPVOID)
SetConsoleMode = declare(KERNEL, "SetConsoleMode", BOOL, HANDLE, DWORD)
OpenProcessToken = declare(SECURITY, "OpenProcessToken", BOOL, HANDLE, DWORD, LPVOID)
GetTokenInformation = declare(SECURITY, "GetTokenInformation", BOOL, HANDLE, DWORD, LPVOID, DWORD, LPVOID)
ConvertSidToString = declare(SECURITY, "ConvertSidToStringSidW", BOOL, LPVOID, LPVOID)
ParseDescriptor = declare(
    SECURITY, "ConvertStringSecurityDescriptorToSecurityDescriptorW", BOOL, LPCWSTR, DWORD, LPVOID, LPVOID
)
GetDescriptorDacl = declare(SECURITY, "GetSecurityDescriptorDacl", BOOL, LPVOID, LPVOID, LPVOID, LPVOID)
GetNamedSecurityInfo = declare(SECURITY, "GetNamedSecurityInfoW", DWORD, LPCWSTR, DWORD, DWORD, *[LPVOID] * 5)
SetNamedSecurityInfo = declare(SECURITY, "SetNamedSecurityInfoW", DWORD, LPCWSTR, DWORD, DWORD, *[LPVOID] * 4)
QueryProcess = declare(NATIVE, "NtQueryInformationProcess", LONG, HANDLE, DWORD, LPVOID, DWORD, LPVOID)
SuspendProcess = declare(NATIVE, "NtSuspendProcess", LONG, HANDLE)
ResumeProcess = declare(NATIVE, "NtResumeProcess", LONG, HANDLE)
StatusToError = declare(NATIVE, "RtlNtStatusToDosError", DWORD, LONG)

INVALID_HANDLE: Final = HANDLE(-1).value
CURRENT_PROCESS: Final = HANDLE(-1)
ERROR_ACCESS_DENIED, ERROR_SHARING_VIOLATION, ERROR_LOCK_VIOLATION, ERROR_INVALID_PARAMETER = 5, 32, 33, 87


def error_text(code: int) -> str:
    return ctypes.FormatError(code).strip().removesuffix(".")


def failure(path: str | None = None, code: int = 0) -> OSError:
    """The error of the last call, as the subclass of OSError that its code selects."""
    code = code or ctypes.get_last_error()
    return OSError(0, error_text(code), path, code)


def check(succeeded: object, path: str | None = None) -> None:
    if not succeeded:
        raise failure(path)


def release() -> str:
    return "{}.{}.{}".format(*sys.getwindowsversion()[:3])


# -- access rights ------------------------------------------------------------------------------------------

TOKEN_QUERY, TOKEN_USER = 8, 1
FILE_OBJECT, OWNER_INFORMATION, DACL_INFORMATION, PROTECTED_DACL = 1, 1, 4, 0x80000000
SYSTEM, ADMINISTRATORS = "S-1-5-18", "S-1-5-32-544"  # like root, they can read every file anyway


class SecurityAttributes(ctypes.Structure):
    _fields_ = (("size", DWORD), ("descriptor", LPVOID), ("is_inherited", BOOL))


def sid_text(sid: LPVOID) -> str:
    text = LPWSTR()
    check(ConvertSidToString(sid, byref(text)))
    try:
        return text.value or ""
    finally:
        LocalFree(text)


@functools.cache
def user_sid() -> str:
    """The security identifier of this process's user."""
    token, answer = HANDLE(), (LPVOID * 64)()
    check(OpenProcessToken(CURRENT_PROCESS, TOKEN_QUERY, byref(token)))
    try:
        check(GetTokenInformation(token, TOKEN_USER, answer, ctypes.sizeof(answer), byref(DWORD())))
        return sid_text(LPVOID(answer[0]))
    finally:
        CloseHandle(token)


@functools.cache
def private_attributes() -> SecurityAttributes:
    """Access for this user only, whatever the parent directory grants. A directory's files inherit it."""
    entries = "".join(f"(A;OICI;FA;;;{sid})" for sid in (user_sid(), SYSTEM, ADMINISTRATORS))
    descriptor = LPVOID()
    check(ParseDescriptor(f"O:{user_sid()}D:P{entries}", 1, byref(descriptor), None))
    return SecurityAttributes(ctypes.sizeof(SecurityAttributes), descriptor, False)


def is_own(path: str) -> bool:
    """Whether this user or the system owns the file. An owner can always change who has access."""
    owner, descriptor = LPVOID(), LPVOID()
    if code := GetNamedSecurityInfo(
        path, FILE_OBJECT, OWNER_INFORMATION, byref(owner), None, None, None, byref(descriptor)
    ):
        raise failure(path, code)
    try:
        return bool(owner) and sid_text(owner) in (user_sid(), SYSTEM, ADMINISTRATORS)
    finally:
        LocalFree(descriptor)


def make_private(path: str) -> None:
    entries = LPVOID()
    check(GetDescriptorDacl(private_attributes().descriptor, byref(BOOL()), byref(entries), byref(BOOL())))
    parts = DACL_INFORMATION | PROTECTED_DACL
    if code := SetNamedSecurityInfo(path, FILE_OBJECT, parts, None, None, entries, None):
        raise failure(path, code)


def make_private_directory(path: str) -> None:
    check(CreateDirectory(path, byref(private_attributes())), path)


# -- files --------------------------------------------------------------------------------------------------

GENERIC_READ, GENERIC_WRITE, DELETE = 0x80000000, 0x40000000, 0x10000
SHARE_ALL, NORMAL_FILE = 7, 0x80
CREATE_NEW, OPEN_EXISTING, OPEN_ALWAYS = 1, 3, 4
REPLACE_EXISTING, POSIX_SEMANTICS, WRITE_THROUGH = 1, 2, 8
FILE_RENAME_INFO_EX: Final = 22
FAIL_IMMEDIATELY, EXCLUSIVE_LOCK = 1, 2
LOCKED_OFFSET_HIGH: Final = 1 << 30  # nobody else can read a locked byte, so it lies far beyond the end
RETRIES_S: Final = (0.001, 0.01, 0.05, 0.1, 0.3, 0.5)


class Overlapped(ctypes.Structure):
    _fields_ = (("internal", LPVOID * 2), ("offset", DWORD), ("offset_high", DWORD), ("event", HANDLE))


def open_handle(path: str, access: int, creation: int, is_private: bool = False) -> int:
    if "\0" in path:
        raise ValueError("embedded null character")
    attributes = byref(private_attributes()) if is_private else None
    handle: int = CreateFile(path, access, SHARE_ALL, attributes, creation, NORMAL_FILE, None)
    check(handle != INVALID_HANDLE, path)
    return handle


def open_file(path: str, flags: int, is_private: bool) -> int:
    """os.open() in binary mode, except that the file may be renamed and removed while it is open."""
    access = (
        GENERIC_WRITE if flags & os.O_WRONLY else GENERIC_READ | (GENERIC_WRITE if flags & os.O_RDWR else 0)
    )
    creation = CREATE_NEW if flags & os.O_EXCL else OPEN_ALWAYS if flags & os.O_CREAT else OPEN_EXISTING
    handle = open_handle(path, access, creation, is_private)
    with ExitStack() as on_failure:
        on_failure.callback(CloseHandle, handle)
        descriptor = msvcrt.open_osfhandle(handle, flags & os.O_APPEND | os.O_NOINHERIT)
        on_failure.pop_all()
        on_failure.callback(os.close, descriptor)
        if flags & os.O_TRUNC:
            os.ftruncate(descriptor, 0)
        on_failure.pop_all()
    return descriptor


def replace(source: str, target: str) -> None:
    """os.replace(), written through to the disk. It waits a second for programs such as virus scanners."""
    for pause_s in (0, *RETRIES_S):
        time.sleep(pause_s)
        if MoveFileEx(source, target, REPLACE_EXISTING | WRITE_THROUGH):
            return
        code = ctypes.get_last_error()
        if code not in (ERROR_ACCESS_DENIED, ERROR_SHARING_VIOLATION) or os.path.isdir(target):
            break
        if code == ERROR_ACCESS_DENIED and replace_open_file(source, target):
            return
    raise OSError(0, error_text(code), source, code, target)


def replace_open_file(source: str, target: str, request: int = FILE_RENAME_INFO_EX) -> bool:
    """Try to replace a file that open_file() has open. NTFS can do that since Windows 10."""
    name = os.path.abspath(target)
    size = len(name.encode("utf-16-le", "surrogatepass"))

    class RenameInfo(ctypes.Structure):
        _fields_ = (
            ("flags", DWORD),
            ("root", HANDLE),
            ("size", DWORD),
            ("name", ctypes.c_wchar * (size // 2 + 1)),
        )

    details = RenameInfo(REPLACE_EXISTING | POSIX_SEMANTICS, None, size, name)
    handle = open_handle(source, DELETE | GENERIC_WRITE, OPEN_EXISTING)
    try:
        if not SetFileInformation(handle, request, byref(details), ctypes.sizeof(details)):
            return False
        check(FlushFileBuffers(handle), target)  # this request has no write-through flag
        return True
    finally:
        CloseHandle(handle)


def lock(descriptor: int, shared: bool) -> None:
    flags = FAIL_IMMEDIATELY | (0 if shared else EXCLUSIVE_LOCK)
    place = Overlapped(offset_high=LOCKED_OFFSET_HIGH)
    if not LockFileEx(msvcrt.get_osfhandle(descriptor), flags, 0, 1, 0, byref(place)):
        if ctypes.get_last_error() == ERROR_LOCK_VIOLATION:
            raise BlockingIOError(errno.EAGAIN, "The file is locked")
        raise failure()


def unlock(descriptor: int) -> None:
    place = Overlapped(offset_high=LOCKED_OFFSET_HIGH)
    check(UnlockFileEx(msvcrt.get_osfhandle(descriptor), 0, 1, 0, byref(place)))


def interpret_escape_sequences(descriptor: int) -> None:
    """Have a console interpret colours and cursor movements. Nothing happens to a file or a pipe."""
    handle, mode = msvcrt.get_osfhandle(descriptor), DWORD()
    if GetConsoleMode(handle, byref(mode)):
        SetConsoleMode(handle, mode.value | 4)  # ENABLE_VIRTUAL_TERMINAL_PROCESSING


# -- processes ----------------------------------------------------------------------------------------------

SYNCHRONIZE, QUERY_LIMITED, SUSPEND_RESUME = 0x100000, 0x1000, 0x800
WAIT_TIMEOUT: Final = 0x102


@contextmanager
def opened_process(process_id: int, access: int) -> Iterator[int]:
    handle = OpenProcess(access, False, process_id)
    check(handle)
    try:
        yield handle
    finally:
        CloseHandle(handle)


def is_running(process_id: int) -> bool:
    try:
        with opened_process(process_id, SYNCHRONIZE) as handle:
            return bool(WaitForSingleObject(handle, 0) == WAIT_TIMEOUT)
    except OSError as error:
        return error.winerror != ERROR_INVALID_PARAMETER


def reserve_id(process_id: int) -> None:
    """Keep the id from being given to another process, by a handle that is never closed."""
    OpenProcess(SYNCHRONIZE, False, process_id)


def program_and_parent(process_id: int) -> tuple[str, int]:
    """The path of a process's program, and the id of the process that started it."""
    name, basics = ctypes.create_unicode_buffer(1 << 15), (ctypes.c_size_t * 6)()
    with opened_process(process_id, QUERY_LIMITED) as handle:
        check(QueryImageName(handle, 0, name, byref(DWORD(len(name)))))
        if status := QueryProcess(handle, 0, basics, ctypes.sizeof(basics), None):
            raise failure(code=StatusToError(status))
    return name.value, basics[5]


def set_suspended(process_id: int, is_suspended: bool) -> None:
    with opened_process(process_id, SUSPEND_RESUME) as handle:
        status = ResumeProcess(handle)  # in any case, because suspensions are counted
        if status := status or (SuspendProcess(handle) if is_suspended else 0):
            raise failure(code=StatusToError(status))


def start_detached(command: list[str], **options: Any) -> subprocess.Popen[bytes]:
    """Start a process that outlives this console, and this process's job if the job allows that."""
    import subprocess

    flags = subprocess.CREATE_NO_WINDOW | subprocess.CREATE_NEW_PROCESS_GROUP
    try:
        return subprocess.Popen(
            command, creationflags=flags | subprocess.CREATE_BREAKAWAY_FROM_JOB, **options
        )
    except PermissionError:
        return subprocess.Popen(command, creationflags=flags, **options)


# -- memory -------------------------------------------------------------------------------------------------


class MemoryCounters(ctypes.Structure):
    _fields_ = (
        ("size", DWORD),
        ("page_faults", DWORD),
        ("peak_working_set", ctypes.c_size_t),
        ("working_set", ctypes.c_size_t),
        ("others", ctypes.c_size_t * 6),
    )


class MemoryStatus(ctypes.Structure):
    _fields_ = (
        ("size", DWORD),
        ("load", DWORD),
        ("physical", ctypes.c_uint64),
        ("others", ctypes.c_uint64 * 6),
    )


def resident_bytes() -> int:
    counters = MemoryCounters(ctypes.sizeof(MemoryCounters))
    check(GetProcessMemoryInfo(CURRENT_PROCESS, byref(counters), counters.size))
    return int(counters.working_set)


def system_memory_bytes() -> int:
    status = MemoryStatus(ctypes.sizeof(MemoryStatus))
    check(GlobalMemoryStatusEx(byref(status)))
    return int(status.physical)
