"""How a server process takes over a `gossamer.open()` directory, whether that call or `gossamer serve` started it."""

import os
from contextlib import suppress

from mypy_extensions import i64

from gossamer.persistence.aof_rewrite import lock_name
from gossamer.persistence.persistence import LoadingFailed
from gossamer.server.config_backend import embedded_directory
from gossamer.server.embedded_directory import AOF_DIRECTORY, AOF_PREFIX, ENDS_WITHIN_S, EmbeddedDirectory
from gossamer.server.network.listener import ListenError, listen_unix
from gossamer.server.server import Server


class Ownership:
    """Keeps the files owned by the directory's owner while root serves it."""

    def __init__(self, server: Server) -> None:
        self.server = server
        self.manifest: object = None  # a new manifest means new files

    def on_cron(self, now_ms: i64) -> None:
        manifest = self.server.persistence.rewrites.manifest
        if manifest is not self.manifest:
            self.manifest = manifest
            self.restore()

    def restore(self) -> None:
        with suppress(FileNotFoundError):  # the directory was deleted
            EmbeddedDirectory(".").return_to_owner()


def take_over(server: Server) -> None:
    """Call before loading; clients can connect afterwards. Does nothing in an ordinary directory. Raises
    LoadingFailed."""
    directory = embedded_directory(server.config)
    if directory is None:
        return
    settings = server.config.settings
    try:
        problem = "its data is in the append only file, so appendonly must not be turned off"
        if settings.appendonly:
            problem = directory.claim(lock_name(AOF_DIRECTORY, AOF_PREFIX))
    except OSError as error:
        problem = str(error)
    if problem:
        raise LoadingFailed(f"Can't use {directory.path}, a directory of gossamer.open(): {problem}.")

    def listen() -> None:
        # A relative path is always short enough, and stays valid if the directory is moved.
        path = os.path.relpath(directory.socket_path)
        try:  # 0o666 is safe: the socket's directory keeps other users out
            sock = listen_unix(path, 0o666, settings.tcp_backlog)
        except ListenError as refusal:
            raise LoadingFailed(str(refusal)) from None
        with suppress(OSError):  # a full disk must not keep the server from starting
            directory.listening.acquire(ENDS_WITHIN_S)
        server.when_closed.append(directory.listening.release)
        ownership = Ownership(server)
        ownership.on_cron(0)
        server.cron.tasks.append(ownership.on_cron)
        server.when_closed.append(ownership.restore)
        os.chmod(path, 0o600)
        server.listening.add(sock, False)
        server.listening.unix_path = server.listening.unix_path or path  # removed at shutdown
        directory.starting.release()

    server.persistence.when_loaded.append(listen)
