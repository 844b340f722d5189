"""Surveys the keys of the few primaries on which the doctor has seen a symptom that a key can explain."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.channel import TIMED_OUT
from gossamer.ops.common.client import Refused, Unreachable, text_of
from gossamer.ops.common.discovery import as_list
from gossamer.ops.diagnosis.acl_users import may_use_all_keys
from gossamer.ops.diagnosis.rules.consumer_groups import has_group_symptom
from gossamer.ops.diagnosis.rules.memory import lacks_memory
from gossamer.ops.diagnosis.rules.queues import has_queue_symptom
from gossamer.ops.diagnosis.server_view import Server
from gossamer.ops.diagnosis.window import Window
from gossamer.ops.sampling.key_survey import KEY_SURVEY, survey_fields
from gossamer.ops.sampling.monitor import Monitor
from gossamer.ops.sampling.monitor_link import MonitorLink
from gossamer.ops.sampling.probes import REFUSAL
from gossamer.ops.sampling.samples import PRIMARY, NodeSample, Sample

SERVERS: Final = 3
SURVEY_S: Final = 5.0
SKIPPED: Final = REFUSAL + KEY_SURVEY.name


def add_surveys(monitor: Monitor, first: Sample, last: Sample) -> None:
    """Survey the primaries with a symptom, and store the results in the last sample.

    They come after that sample, so that no rule takes their requests for those of an application.
    """
    window = Window()
    window.add(first)
    window.add(last)
    servers = [Server(window, node) for node in last.nodes if node.fields and node.role == PRIMARY]
    servers.sort(key=lambda server: -server.number("used_memory"))
    links = {str(address): link for address, link in monitor.links.items()}
    servers = [each for each in servers if each.node.address in links and needs_survey(each)]
    futures = [
        monitor.pool.submit(survey, links[each.node.address], each.node, has_queue_symptom(each))
        for each in servers[:SERVERS]
    ]
    done = runtime.wait_for_futures(futures, SURVEY_S)
    for server, future in zip(servers, futures, strict=False):
        server.node.fields.update(future.result() if future in done else {SKIPPED: TIMED_OUT})
    for server in servers[SERVERS:]:
        server.node.fields[SKIPPED] = f"only the {SERVERS} largest servers with a symptom are examined"


def needs_survey(server: Server) -> bool:
    has_symptom = lacks_memory(server) or has_queue_symptom(server) or has_group_symptom(server)
    return has_symptom and bool(server.node.info.known_key_count())


def survey(link: MonitorLink, node: NodeSample, seeks_queue: bool) -> dict[str, str]:
    if not may_read_keys(link):
        return {SKIPPED: "this user needs ~* +@read +select +acl|list for that"}
    return survey_fields(link.connect, node, seeks_queue)


def may_read_keys(link: MonitorLink) -> bool:
    """Whether the doctor's user may survey keys. A denied request would be logged like that of an application."""
    if link.access.user in ("", "default"):
        return True
    users: list[str] = []
    with suppress(Refused, Unreachable), link.connect() as connection:  # reported as a missing right
        users += map(text_of, as_list(connection.call("ACL", "LIST")))
    return all(may_use_all_keys(users, link.access.user, command) for command in ("scan", "memory|usage"))
