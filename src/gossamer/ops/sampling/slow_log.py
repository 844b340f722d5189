"""A server's slow log as a sample holds it: each entry's command and key, without the other arguments."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from gossamer.ops.common.client import Reply, text_of
from gossamer.ops.common.command_records import command_of, records
from gossamer.ops.sampling.probes import RESULT, Probe, Question, Request, UnknownForm, entries_of
from gossamer.ops.sampling.samples import NodeSample

ENTRIES: Final = 32
THOROUGH_ENTRIES: Final = 128
RECORDED_BYTES_PER_S: Final = 1000  # a longer result is renewed less often
LARGE_OUTPUT_BYTES: Final = 1 << 22  # between two samples
REPLICATION: Final = "replication"


class SlowCommand(NamedTuple):
    """One slow command. `key` has one character for each byte (Latin-1); it is empty if the command has none."""

    number: int  # rises with each entry, until the server restarts
    at: int  # by the server's clock, in seconds since the epoch
    duration_us: int
    command: str  # such as GET or CONFIG SET
    key: str
    client: str
    client_name: str


def requests(question: Question) -> list[Request]:
    count = THOROUGH_ENTRIES if question.is_thorough else ENTRIES
    return [] if question.is_sentinel else [("SLOWLOG", "GET", count)]


def pause_s(question: Question) -> float:
    length = len(question.info.get(RESULT + SLOW_LOG.name) or "")
    return 0 if question.is_thorough else length // RECORDED_BYTES_PER_S


def digest(replies: Sequence[Reply]) -> list[SlowCommand]:
    entries = []
    for entry in entries_of(replies[0]):
        match entry:
            case [int(number), int(at), int(duration_us), [bytes(), *_] as request, *rest]:
                words = [word.decode("latin-1") for word in request if isinstance(word, bytes)]
                client, client_name = [*(text_of(each) for each in rest if isinstance(each, bytes)), "", ""][
                    :2
                ]
                entries.append(
                    SlowCommand(number, at, duration_us, *name_and_key(words), client, client_name)
                )
            case _:
                raise UnknownForm
    return entries


def name_and_key(words: Sequence[str]) -> tuple[str, str]:
    """A request's command and first key. An argument that the command's syntax does not prove a key is left out."""
    name, count = command_of(words)
    if not name:
        return words[0].upper(), ""
    if name in ("xread", "xreadgroup"):
        return name.upper(), first_stream(name, words[count:])
    return name.upper(), first_key(name, words[count:])


def first_stream(name: str, arguments: Sequence[str]) -> str:
    """The first key of XREAD or XREADGROUP; empty if there is none."""
    skipped = 3 if name == "xreadgroup" else 0  # the group and the consumer may have any name
    options = [word.lower() for word in arguments[skipped:]]
    streams = arguments[skipped + options.index("streams") + 1 :] if "streams" in options else []
    return streams[0] if streams else ""


def first_key(name: str, arguments: Sequence[str]) -> str:
    """The first key of a command, if only arguments with a fixed place precede it; otherwise empty."""
    for argument, word in zip(records()[name].get("arguments") or [], arguments, strict=False):
        first = argument["arguments"][0] if argument["type"] == "block" else argument
        has_token = argument.get("token") or first.get("token")
        if (first["type"] == "key" or first["name"] == "key") and not has_token:
            return word
        has_fixed_place = not (argument.get("flags") or argument.get("token") or argument["type"] == "block")
        if not has_fixed_place or (argument["name"] == "numkeys" and not word.strip("0")):
            break
    return ""


def large_reply_requests(question: Question) -> list[Request]:
    has_log = "valkey_version" in question.info or "gossamer_version" in question.info
    is_wanted = has_log and question.growth("total_net_output_bytes") >= LARGE_OUTPUT_BYTES
    return [("COMMANDLOG", "GET", 4, "large-reply")] if is_wanted else []


SLOW_LOG: Final = Probe("slow_log", "slow commands", requests, digest, pause_s)
# Its entries have the reply's size in bytes in place of the duration.
LARGE_REPLIES: Final = Probe("large_replies", "the keys of large replies", large_reply_requests, digest, 5.0)


def slow_commands(node: NodeSample, log: Probe = SLOW_LOG) -> list[SlowCommand] | None:
    """The slow commands in a server's sample, the latest first; None if they are unknown.

    On a replica, the primary's commands have the client REPLICATION.
    """
    if (entries := log.result(node)) is None:
        return None
    link = f":{node.fields.get('master_port')}"  # the primary's host may be a name
    return [
        each._replace(client=REPLICATION, client_name="") if each.client.endswith(link) else each
        for each in map(SlowCommand._make, entries)
    ]
