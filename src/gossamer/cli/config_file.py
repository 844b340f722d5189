"""Reads the file of `gossamer config apply` with a server's own parser. The tools may not import the server."""

from __future__ import annotations

import os
import re

from gossamer.base.clock import ManualClock
from gossamer.base.errors import ConfigError
from gossamer.base.text_files import plain_text
from gossamer.config.config import Config, compat_named
from gossamer.config.file import FileError, start
from gossamer.config.hints import line_hints, spelling_hints
from gossamer.config.shared import is_shared
from gossamer.engine.access.managing import user_hints
from gossamer.engine.dispatch.shared_changes import USER
from gossamer.engine.engine import Engine
from gossamer.ops.admin.config_apply import WantedState
from gossamer.replication.group.file_values import InvalidUsers, values_in, without_line
from gossamer.replication.group.shared_values import SharedValues
from gossamer.server.assembly import assemble_engine
from gossamer.server.config_backend import DetachedBackend


class LocalFiles(DetachedBackend):
    """The file's `dir` may exist only on the servers. Relative paths then start at the file's own directory."""

    def __init__(self, directory: bytes) -> None:
        super().__init__(directory, b"")
        self.home = directory
        self.contents: dict[bytes, bytes] = {}  # of the files that were read

    def read_file(self, path: bytes) -> bytes:
        if not os.path.exists(os.path.join(self.directory, path)):
            path = os.path.join(self.home, path)
        path = os.path.join(self.directory, path)
        if path not in self.contents:  # a pipe can be read only once
            self.contents[path] = self.files.read_file(path)
        return self.contents[path]

    def expand(self, pattern: bytes) -> list[bytes]:
        return super().expand(pattern) or DetachedBackend(self.home, b"").expand(pattern)

    def directory_defaults(self, config: Config) -> bytes:
        return b""

    def lines(self) -> list[list[bytes]]:
        """The words of each line that is no comment."""
        return [line.split() for each in self.contents.values() for line in numbered_lines(each).values()]


def numbered_lines(content: bytes) -> dict[int, bytes]:
    """The lines that are neither empty nor comments."""
    lines = (line.strip() for line in plain_text(content).rstrip(b"\0").split(b"\n"))
    return {number: line for number, line in enumerate(lines, 1) if line and not line.startswith(b"#")}


def has_only_users(content: bytes) -> bool:
    return all(line.split()[0].lower() == b"user" for line in numbered_lines(content).values())


def has_acl_syntax(file: str, content: bytes) -> bool:
    """In an ACL file, a quote is an ordinary character, and no rule begins with one."""
    if file.lower().endswith((".acl", ".conf")):
        return file.lower().endswith(".acl")
    has_quotes = any(re.search(rb"\s[\"']", line) for line in numbered_lines(content).values())
    return has_only_users(content) and not has_quotes


def read_wanted(file: str, aclfile: str, compat: bytes) -> WantedState:
    """A file that has only users says nothing about the settings. Raises ConfigError."""
    path = os.fsencode(os.path.abspath(file))
    backend = LocalFiles(os.path.dirname(path))
    try:
        content = backend.standard_input = backend.read_file(path)
    except OSError as error:
        raise ConfigError(f"cannot read {file}: {error.strerror}") from None
    if aclfile:
        argv = [b"-", b"--aclfile", os.fsencode(os.path.abspath(aclfile))]
    else:
        argv = [b"--aclfile", path] if has_acl_syntax(file, content) else [b"-"]
    blank = Config(compat_named(compat))
    blank.settings.group_members = b"any"  # members have the command SENTINEL, which rules can name
    engine = assemble_engine(ManualClock(), blank)
    try:
        config = start([*argv, b"--compat", compat], backend)
    except ConfigError as error:
        raise ConfigError(f"{file}: {line_error(error) if isinstance(error, FileError) else error}") from None
    try:
        entries = values_in(config, engine.acl)
    except ConfigError as error:
        raise ConfigError(f"{file}: {user_error(error, engine)}") from None
    if not backend.lines():
        raise ConfigError(f"{file} has no directive and no user")
    if has_only_users(content) and not aclfile:
        entries = {key: value for key, value in entries.items() if key.startswith(USER)}
    words = [word for each in [*[user[2] for user in config.users], *backend.lines()] for word in each]
    passwords = [config.settings.requirepass, *[word[1:] for word in words if word.startswith(b">")]]
    source = " and ".join([file, *[os.fsdecode(each) for each in backend.contents if each != path]])
    return WantedState(
        source, entries, SharedValues(engine), passwords, unshared(config), doubtful_lines(backend)
    )


def line_error(error: FileError) -> str:
    """With the server's hints. An unknown word that resembles no directive is not repeated: it may be a password."""
    hints = line_hints(error.line, error.compat, hides_secrets=True)
    return " ".join([without_line(error), *hints])


def user_error(error: ConfigError, engine: Engine) -> str:
    """With the server's hints for the invalid lines."""
    lines = error.lines if isinstance(error, InvalidUsers) else []
    hints = [f"Line {each.number}: {hint}" for each in lines for hint in user_hints(engine, each.line)]
    # A wrong separator joins a rule to the next one, which may be a password.
    message = re.sub(r"(?<=\S)[^ -~]+[<>][^ ]*", "...", str(error))
    return " ".join([f"{message.rstrip('.')}.", *hints])


def doubtful_lines(backend: LocalFiles) -> list[str]:
    """A server accepts an invisible character as a part of a name, password or pattern."""
    return [
        f"{os.fsdecode(path)}, line {number}: {hint}"
        for path, content in backend.contents.items()
        for number, line in numbered_lines(content).items()
        for hint in spelling_hints(bytes(byte for byte in line if byte > 127))
    ]


def unshared(config: Config) -> dict[bytes, bytes]:
    """The file's values of the directives that each member has for itself."""
    values = {
        each.name.encode(): each.spell(config.values[each.name])
        for each in config.directives
        if each.name in config.given_names
        and not is_shared(each.name)
        and each.name not in ("aclfile", "compat")
    }
    return values | {
        words[0].lower(): words[1] for _, _, words in [*config.renamed_commands, *config.modules]
    }
