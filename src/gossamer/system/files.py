"""Files as POSIX has them: binary, renamed or removed while open, locked, synced, and private to their user.

On Windows this holds for files from open_file(). One that the builtin open() has open cannot be renamed or removed.
"""

import errno
import os
import stat
import sys
from contextlib import suppress
from typing import Final

if sys.platform == "win32":
    from gossamer.system import win32

FS_IOC_GETVERSION: Final = 0x80087601  # of 64-bit Linux
ACCESS_ACL: Final = "system.posix_acl_access"  # an extended attribute on Linux


def open_file(path: str | bytes | os.PathLike[str], flags: int, mode: int = 0o666) -> int:
    """os.open(), and an `opener` for open(). On Windows, `mode` decides only whether a new file is private."""
    if sys.platform == "win32":
        return win32.open_file(os.fsdecode(path), flags, not mode & 0o077)
    return os.open(path, flags, mode)


def replace(source: str, target: str) -> None:
    """os.replace(). On Windows it fails if `target` is open, unless that is by open_file() on NTFS."""
    if sys.platform == "win32":
        win32.replace(source, target)
    else:
        os.replace(source, target)


def read_at(descriptor: int, size: int, offset: int) -> bytes:
    """os.pread(). On Windows, nothing else may use the descriptor meanwhile."""
    if sys.platform == "win32":
        position = os.lseek(descriptor, 0, os.SEEK_CUR)
        try:
            os.lseek(descriptor, offset, os.SEEK_SET)
            return os.read(descriptor, size)
        finally:
            os.lseek(descriptor, position, os.SEEK_SET)
    return os.pread(descriptor, size, offset)


def as_file_name(text: str) -> str:
    """The text, with a space for each character that a file name cannot have."""
    forbidden = '/\\:*?"<>|' if sys.platform == "win32" else "/"
    return "".join(" " if character in forbidden else character for character in text)


def path_of_url(text: str) -> str:
    """The path in a file:// URL, which on Windows may be file:///C:/path. Any other text is unchanged."""
    path = text.removeprefix("file://")
    has_drive = sys.platform == "win32" and path != text and path[:1] + path[2:3] == "/:"
    return path[1:] if has_drive else path


def generation(path: str) -> int:
    """The number that tells a file from an earlier one with the same inode; 0 if there is none."""
    if sys.platform == "linux" and os.path.exists(path):
        import fcntl

        descriptor = os.open(path, os.O_RDONLY)
        try:
            return int.from_bytes(fcntl.ioctl(descriptor, FS_IOC_GETVERSION, bytes(8))[:4], sys.byteorder)
        except OSError:
            return 0  # the file system has no generations; the error code varies
        finally:
            os.close(descriptor)
    return 0


def free_bytes(directory: str) -> int | None:
    """The space available to this process; None if the file system does not report it."""
    try:
        if sys.platform == "win32":
            import shutil

            return shutil.disk_usage(directory).free
        status = os.statvfs(directory)
        blocks = status.f_bavail if os.geteuid() else status.f_bfree
        return blocks * status.f_frsize if status.f_blocks else None
    except OSError:
        return None


# -- durability ---------------------------------------------------------------------------------------------


def sync_file(descriptor: int) -> None:
    """Return when the file's bytes and attributes are on the disk."""
    if sys.platform == "darwin":
        import fcntl

        try:
            fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)  # fsync() leaves the data in the drive's cache there
            return
        except OSError as error:
            if error.errno not in (errno.ENOTSUP, errno.EINVAL, errno.ENOTTY):  # a file system without it
                raise
    os.fsync(descriptor)


def sync_data(descriptor: int) -> None:
    """Return when the file's bytes and size are on the disk."""
    if sys.platform == "linux":
        os.fdatasync(descriptor)
    else:
        sync_file(descriptor)


def sync_directory(path: str) -> None:
    """Return when the names in a directory are on the disk. Windows has no such call: replace() writes through."""
    if sys.platform != "win32":
        descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
        try:
            sync_file(descriptor)
        finally:
            os.close(descriptor)


# -- locks --------------------------------------------------------------------------------------------------


def lock_file(descriptor: int, shared: bool = False) -> None:
    """Lock a file until it is closed, without waiting. Raises BlockingIOError if another lock excludes this one."""
    if sys.platform == "win32":
        win32.lock(descriptor, shared)
    else:
        import fcntl

        fcntl.flock(descriptor, (fcntl.LOCK_SH if shared else fcntl.LOCK_EX) | fcntl.LOCK_NB)


def unlock_file(descriptor: int) -> None:
    if sys.platform == "win32":
        win32.unlock(descriptor)
    else:
        import fcntl

        fcntl.flock(descriptor, fcntl.LOCK_UN)


# -- ownership ----------------------------------------------------------------------------------------------


def create_replacement(path: str, original: str) -> int:
    """Create the file that will be renamed to `original`, and open it for writing.

    Other users get only read access, and only if the original and the umask allow it. On Windows, it inherits the
    access rights of its directory. It does not call chown, for which a hardened systemd unit kills the process.
    """

    def create(permissions: int) -> int:
        with suppress(FileNotFoundError):
            os.unlink(path)  # an existing file would keep its permissions, and its readers
        return open_file(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, permissions)

    if sys.platform == "win32":
        return create(0o644)
    try:
        old = os.stat(original)
    except FileNotFoundError:
        return create(0o644)
    # With an ACL, the group's bits are its mask, and may exceed the group's rights.
    if has_acl(original) or links_into_private_directory(original):
        return create(0o600)
    descriptor = create(0o600 | (old.st_mode & 0o044))
    is_public = old.st_mode & 0o044 == 0o044
    if is_public or (os.fstat(descriptor).st_gid == old.st_gid and not has_acl(path)):
        return descriptor
    os.close(descriptor)
    return create(0o600)  # the group's bits would apply to another group, or to the directory's default ACL


def links_into_private_directory(path: str) -> bool:
    """Whether `path` is a symbolic link to a file that not every user can reach."""
    if not os.path.islink(path):
        return False
    child = os.path.realpath(path)
    while (directory := os.path.dirname(child)) != child:
        if not os.stat(directory).st_mode & 0o001 or has_acl(directory):
            return True
        child = directory
    return False


def has_acl(path: str) -> bool:
    if sys.platform == "linux":
        with suppress(OSError):  # a file system without extended attributes
            return ACCESS_ACL in os.listxattr(path)
    return False


def make_private_directory(path: str) -> None:
    """Create a directory that other users cannot enter. Raises FileExistsError, as os.mkdir() does."""
    if sys.platform == "win32":
        win32.make_private_directory(path)
    else:
        os.mkdir(path, 0o700)


def make_private(path: str, name: str) -> None:
    """Keep other users out of a directory again. Raises OSError, which calls it `name` if it is another user's."""
    if sys.platform == "win32":
        if not win32.is_own(path):
            raise PermissionError(
                errno.EACCES,
                f"{name} belongs to another user, or is on a drive without access rights, such as FAT: "
                "run as its owner, or copy it to a directory of your own",
            )
        win32.make_private(path)
        return
    status = os.stat(path)
    if stat.S_IMODE(status.st_mode) & 0o777 != 0o700:
        with suppress(OSError):  # the result is checked
            os.chmod(path, 0o700)
        status = os.stat(path)
    is_own = os.geteuid() in (0, status.st_uid)
    if not is_own and (status.st_mode & 0o007 or not os.access(path, os.W_OK | os.X_OK, effective_ids=True)):
        raise PermissionError(
            errno.EACCES,
            f"{name} belongs to the user with id {status.st_uid}, and only its owner can open it: "
            "run as that user, or change the owner with chown -R",
        )
    if is_own and status.st_mode & 0o077:
        raise PermissionError(
            errno.EPERM, f"{path} is open to other users, and chmod 700 has no effect on it"
        )


def return_to_owner(owned: str, directories: list[str]) -> None:
    """If this is root, give its files in the directories to the owner of `owned`. On Windows they inherit access."""
    if sys.platform == "win32":
        return
    owner = os.stat(owned)
    if os.geteuid() != 0 or owner.st_uid == 0:
        return
    for path in directories:
        with suppress(OSError):  # a link, or not created yet
            folder = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
            try:
                for entry in (".", *os.listdir(folder)):
                    with suppress(FileNotFoundError):
                        status = os.stat(entry, dir_fd=folder, follow_symlinks=False)
                        if status.st_uid == 0 and (entry == "." or status.st_nlink == 1):
                            os.chown(entry, owner.st_uid, owner.st_gid, dir_fd=folder, follow_symlinks=False)
            finally:
                os.close(folder)
