"""The users and shared settings that configuration files and a command line give, as entries of the shared state.

Reads them as a start would, and changes nothing. Errors quote no line, because it may have a password.
"""

from gossamer.base.errors import ConfigError
from gossamer.base.limits import SEARCH_DEFAULTS
from gossamer.config.config import Config
from gossamer.config.file import FileError, start
from gossamer.config.shared import is_shared
from gossamer.engine.access.managing import USERS_AND_FILE
from gossamer.engine.access.users import DEFAULT_USER, Acl, LineError, OpenParenthesis, RuleRefused, User
from gossamer.engine.dispatch.shared_changes import SETTING, USER
from gossamer.replication.group.shared_state import Entries
from gossamer.replication.group.shared_values import SEARCH_SETTINGS


def entries_of(users: dict[bytes, User]) -> Entries:
    return {USER + name: b" " + user.text() for name, user in users.items()}


def reread(config: Config) -> Config:
    """The configuration with which this server would start now. Raises ConfigError."""
    origin = config.origin
    if origin is None:
        raise ConfigError("this server was not started from a configuration")
    argv, directory, standard_input, compat = origin
    try:
        return start(argv, config.backend.detached(directory, standard_input), compat)
    except FileError as error:
        raise ConfigError(without_line(error)) from None


class InvalidUsers(ConfigError):
    """Lines of a configuration or ACL file that declare no valid user."""

    def __init__(self, lines: list[LineError]) -> None:
        super().__init__(b"".join(each.message for each in lines).decode(errors="replace").strip())
        self.lines = lines


def without_line(error: FileError) -> str:
    where = f"line {error.number}: " if error.number else ""
    return " ".join([f"{where}{error.reason.rstrip('.')}.", *error.hints])


def values_in(config: Config, server: Acl) -> Entries:
    """`server` has the commands that rules can name. Raises ConfigError."""
    values = {SETTING + name: b"=%d" % SEARCH_DEFAULTS[key] for name, key in SEARCH_SETTINGS.items()}
    for directive in config.directives:
        if is_shared(directive.name):
            values[SETTING + directive.name.encode()] = b"=" + directive.spell(config.values[directive.name])
    return values | entries_of(users_in(config, server))


def users_in(config: Config, server: Acl) -> dict[bytes, User]:
    acl = Acl(server.compat)
    acl.catalogue = server.catalogue
    acl.all_channels_by_default = config.settings.acl_pubsub_default == b"allchannels"
    path = config.settings.aclfile
    if path and config.users:
        raise ConfigError(USERS_AND_FILE)
    if path:
        try:
            users, invalid = acl.parsed(path, config.backend.read_file(path))
        except OSError as error:
            raise ConfigError(f"cannot read {path.decode(errors='replace')}: {error.strerror}") from None
        if invalid:
            raise InvalidUsers(invalid)
        return users
    acl.default = acl.initial_default_user()
    acl.set_default_password(config.settings.requirepass)
    users = {DEFAULT_USER: acl.default}
    for number, line, words in config.users:
        try:
            users[words[1]] = acl.with_rules(acl.new_user(words[1]), words[2:])
        except (OpenParenthesis, RuleRefused) as refused:
            message = f"line {number}: the user {words[1].decode(errors='replace')}: {refused}"
            raise InvalidUsers([LineError(number, line, message.encode(errors="replace"))]) from None
    return users
