"""Lets clients that carry another server's credentials authenticate to one that has no password.

Fake and mocked clients use the application's real settings. Only the first login of their connections is accepted
unchecked, and only while the server has no password and no user of that name.
"""

from __future__ import annotations

from functools import partial

from gossamer.commands.table import Handler
from gossamer.engine.client import Client
from gossamer.engine.engine import Engine


class ForeignLogins:
    """Wraps AUTH and HELLO to accept credentials that are meant for another server."""

    def __init__(self, engine: Engine) -> None:
        self.acl = engine.acl
        self.expected: set[bytes] = set()  # addresses of the connections whose first login is not checked
        for name, run in ((b"auth", self.auth), (b"hello", self.hello)):
            command = self.acl.catalogue.commands[name]
            assert command.function is not None
            command.function = partial(run, command.function)

    def is_foreign(self, client: Client, name: bytes) -> bool:
        if client.address not in self.expected:
            return False
        self.expected.remove(client.address)
        return not self.acl.default_needs_login() and (name == b"default" or name not in self.acl.users)

    def auth(self, function: Handler, client: Client, argv: list[bytes]) -> None:
        if self.is_foreign(client, argv[1] if len(argv) > 2 else b"default"):
            client.reply.ok()
        else:
            function(client, argv)

    def hello(self, function: Handler, client: Client, argv: list[bytes]) -> None:
        if len(argv) >= 5 and argv[2] == b"AUTH" and self.is_foreign(client, argv[3]):
            argv = argv[:2] + argv[5:]
        function(client, argv)
