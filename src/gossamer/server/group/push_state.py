"""A client's subscriptions and CLIENT TRACKING options, and their fields in a session (sessions.py)."""

from typing import Final, final

from mypy_extensions import i64

from gossamer.engine.client import Client, TrackingState
from gossamer.server.group.sessions import list_fields, list_in, number_in

FIELD_BYTES: Final = 16  # more than the protocol adds to a word
NUMBER_MAX: Final = 1 << 60


@final
class PushState:
    def __init__(self, term: i64) -> None:
        self.term: i64 = term  # the client has every message of that term's primary
        self.channels: list[bytes] = []
        self.patterns: list[bytes] = []
        self.shard_channels: list[bytes] = []
        self.tracking: TrackingState | None = None
        self.until_us: i64 = 0  # when this member stops waiting for a primary; not part of the session

    def fields(self) -> list[bytes]:
        fields = [b"push-term", b"%d" % self.term]
        fields += list_fields(b"channel", self.channels)
        fields += list_fields(b"pattern", self.patterns)
        fields += list_fields(b"shard-channel", self.shard_channels)
        tracking = self.tracking
        if tracking is not None:
            fields += list_fields(b"tracking-prefix", tracking.prefixes)
            for name, value in [
                (b"tracking-redirect", int(tracking.redirect)),
                (b"tracking-bcast", int(tracking.broadcasting)),
                (b"tracking-optin", int(tracking.opts_in)),
                (b"tracking-optout", int(tracking.opts_out)),
                (b"tracking-noloop", int(tracking.no_loop)),
                (b"tracking-caching", int(tracking.caching_requested)),
                (b"tracking-broken", int(tracking.is_broken)),
            ]:
                fields += [name, b"%d" % value]
        return fields

    def encoded_bytes(self) -> i64:
        return sum([len(word) + FIELD_BYTES for word in self.fields()])


def push_state_of(client: Client, term: i64) -> PushState:
    state = PushState(term)
    state.channels = list(client.channels)
    state.patterns = list(client.patterns)
    state.shard_channels = list(client.shard_channels)
    state.tracking = client.tracking
    return state


def push_state_in(fields: dict[bytes, bytes]) -> PushState | None:
    """The state in a session's fields, if they have one. Raises ProtocolError."""
    if b"push-term" not in fields:
        return None
    state = PushState(number_in(fields, b"push-term", 0, NUMBER_MAX))
    state.channels = list_in(fields, b"channel")
    state.patterns = list_in(fields, b"pattern")
    state.shard_channels = list_in(fields, b"shard-channel")
    if b"tracking-redirect" in fields:
        tracking = TrackingState()
        tracking.prefixes = list_in(fields, b"tracking-prefix")
        tracking.redirect = number_in(fields, b"tracking-redirect", 0, NUMBER_MAX)
        tracking.broadcasting = fields.get(b"tracking-bcast") == b"1"
        tracking.opts_in = fields.get(b"tracking-optin") == b"1"
        tracking.opts_out = fields.get(b"tracking-optout") == b"1"
        tracking.no_loop = fields.get(b"tracking-noloop") == b"1"
        tracking.caching_requested = fields.get(b"tracking-caching") == b"1"
        tracking.is_broken = fields.get(b"tracking-broken") == b"1"
        state.tracking = tracking
    return state
