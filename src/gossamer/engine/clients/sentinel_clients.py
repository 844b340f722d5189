"""The engine's part of `group-sentinel-port`, whose requests server/group/sentinel_port.py answers.

Invariant: no request of these clients reaches the server's command table, and they have channels of their own.
"""

from collections.abc import Callable
from typing import final

from gossamer.engine.access.enforcing import act_as_default
from gossamer.engine.access.users import Acl
from gossamer.engine.client import CLIENT_NO_DATA_ACCESS, CLIENT_SENTINEL_PORT, Client, LoopState
from gossamer.engine.clients.pubsub import PubSub


@final
class SentinelClients:
    def __init__(self, loop_state: LoopState, acl: Acl) -> None:
        self.pubsub: PubSub = PubSub(loop_state)
        self.acl: Acl = acl  # the server's, unless `group-sentinel-login` is set
        self.handler: Callable[[Client, list[bytes]], None] | None = None  # set while this is a member

    def admit(self, client: Client) -> None:
        """Make a new client one of this port."""
        client.set_flag(CLIENT_SENTINEL_PORT | CLIENT_NO_DATA_ACCESS, True)
        act_as_default(self.acl, client)

    def execute(self, client: Client, argv: list[bytes]) -> None:
        handler = self.handler
        if handler is None:
            client.close_soon()
        else:
            handler(client, argv)
