"""Protected commands: DEBUG and MODULE must be enabled by the configuration, for all clients or for local ones."""

from gossamer.base.errors import CommandError
from gossamer.config.config import Config
from gossamer.engine.client import Client


def disabled_reason(config: Config, client: Client, name: bytes) -> bytes | None:
    """The error that rejects `debug` or `module`; None if this client may use it."""
    option = b"enable-" + name + b"-command"
    if config.allows(option.decode(), client.is_local()):
        return None
    return (
        b"ERR " + name.upper() + b" command not allowed. If the " + option + b' option is set to "local", you can run '
        b"it from a local connection, otherwise you need to set this option in the configuration file, and then "
        b"restart the server."
    )  # fmt: skip


def check_enabled(config: Config, client: Client, name: bytes) -> None:
    """Raise the error from disabled_reason(), if any, for a command that admission did not check."""
    refusal = disabled_reason(config, client, name)
    if refusal is not None:
        raise CommandError(refusal)
