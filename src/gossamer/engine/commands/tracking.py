"""CLIENT TRACKING, CACHING, TRACKINGINFO and GETREDIR; they are registered in engine/commands/client.py."""

from typing import Final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.base.numbers import is_int64, to_int64
from gossamer.engine.client import TrackingState
from gossamer.engine.engine import Caller
from gossamer.resp.errors import NOT_INTEGER, SYNTAX

_DISABLE_FIRST: Final = (
    b" before disabling tracking for this client, and then re-enabling it with a different mode."
)
_MUST_NOT: Final = b"'. Prefixes for a single client must not overlap."


def parse_options(client: Caller, argv: list[bytes]) -> TrackingState:
    """Parse the options after ON or OFF; raises CommandError."""
    state = TrackingState()
    n: i64 = len(argv)
    i: i64 = 3
    while i < n:
        word = argv[i].lower()
        more: i64 = n - i - 1
        if word == b"redirect" and more > 0:
            i += 1
            if state.redirect != 0:
                raise CommandError(b"ERR A client can only redirect to a single other client")
            if not is_int64(argv[i]):
                raise CommandError(NOT_INTEGER)
            state.redirect = to_int64(argv[i])
            if state.redirect not in client.engine.clients:
                raise CommandError(b"ERR The client ID you want redirect to does not exist")
        elif word == b"bcast":
            state.broadcasting = True
        elif word == b"optin":
            state.opts_in = True
        elif word == b"optout":
            state.opts_out = True
        elif word == b"noloop":
            state.no_loop = True
        elif word == b"prefix" and more > 0:
            i += 1
            state.prefixes.append(argv[i])
        else:
            raise CommandError(SYNTAX)
        i += 1
    return state


def check_modes(known: TrackingState | None, state: TrackingState) -> None:
    """Raise CommandError if the options conflict with each other or with the client's current tracking mode."""
    if state.prefixes and not state.broadcasting:
        raise CommandError(b"ERR PREFIX option requires BCAST mode to be enabled")
    if known is not None and known.broadcasting != state.broadcasting:
        raise CommandError(b"ERR You can't switch BCAST mode on/off" + _DISABLE_FIRST)
    if state.broadcasting and (state.opts_in or state.opts_out):
        raise CommandError(b"ERR OPTIN and OPTOUT are not compatible with BCAST")
    if state.opts_in and state.opts_out:
        raise CommandError(b"ERR You can't specify both OPTIN mode and OPTOUT mode")
    if known is not None and ((state.opts_in and known.opts_out) or (state.opts_out and known.opts_in)):
        raise CommandError(b"ERR You can't switch OPTIN/OPTOUT mode" + _DISABLE_FIRST)


def check_prefixes(known: TrackingState | None, prefixes: list[bytes]) -> None:
    """Raise CommandError for the first of a client's prefixes that overlaps another."""
    had = known.prefixes if known is not None else []
    overlapping = find_overlapping(had + prefixes)
    if not overlapping:
        return
    had = sorted(had)  # Redis reports the first in sorted order
    for position, prefix in enumerate(prefixes):
        if prefix in overlapping:
            for others, whose in ((had, b"an existing"), (prefixes[position + 1 :], b"another provided")):
                for other in others:
                    if prefix.startswith(other) or other.startswith(prefix):
                        text = b"ERR Prefix '" + prefix + b"' overlaps with " + whose + b" prefix '" + other
                        raise CommandError(text + _MUST_NOT)


def find_overlapping(words: list[bytes]) -> set[bytes]:
    """The strings that are a prefix of another or start with another. Sorting puts each after its prefix."""
    found: set[bytes] = set()
    first: bytes | None = None
    for word in sorted(words):
        if first is not None and word.startswith(first):
            found.add(first)
            found.add(word)
        else:
            first = word
    return found


def client_tracking(client: Caller, argv: list[bytes]) -> None:
    state = parse_options(client, argv)
    switch = argv[2].lower()
    if switch == b"on":
        check_modes(client.tracking, state)
        if state.broadcasting:
            check_prefixes(client.tracking, state.prefixes)
        client.engine.tracking.enable(client, state)
    elif switch == b"off":
        client.engine.tracking.disable(client)
    else:
        raise CommandError(SYNTAX)
    client.reply.ok()


def client_caching(client: Caller, argv: list[bytes]) -> None:
    state = client.tracking
    if state is None:
        raise CommandError(
            b"ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode "
            b"enabled"
        )
    word = argv[2].lower()
    if word == b"yes":
        if not state.opts_in:
            raise CommandError(
                b"ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode."
            )
    elif word == b"no":
        if not state.opts_out:
            raise CommandError(
                b"ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode."
            )
    else:
        raise CommandError(SYNTAX)
    state.caching_requested = True
    client.reply.ok()


def redirection(client: Caller) -> i64:
    """The redirect target's id; 0 without redirection, -1 if tracking is off."""
    return -1 if client.tracking is None else client.tracking.redirect


def client_getredir(client: Caller, argv: list[bytes]) -> None:
    client.reply.integer(redirection(client))


def client_trackinginfo(client: Caller, argv: list[bytes]) -> None:
    state = client.tracking
    flags = [b"off" if state is None else b"on"]
    prefixes: list[bytes] = []
    if state is not None:
        prefixes = sorted(state.prefixes)
        for is_set, word in (
            (state.broadcasting, b"bcast"),
            (state.opts_in, b"optin"),
            (state.opts_in and state.caching_requested, b"caching-yes"),
            (state.opts_out, b"optout"),
            (state.opts_out and state.caching_requested, b"caching-no"),
            (state.no_loop, b"noloop"),
            (state.is_broken, b"broken_redirect"),
        ):
            if is_set:
                flags.append(word)
    reply = client.reply
    reply.map(3)
    reply.bulk(b"flags")
    reply.set(len(flags))
    reply.bulks(flags)
    reply.bulk(b"redirect")
    reply.integer(redirection(client))
    reply.bulk(b"prefixes")
    reply.bulk_array(prefixes)
