"""The rules for a site of `gossamer standby`: the verdict of `gossamer standby status`, and refused writes."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from gossamer.ops.common.commands import tool_command
from gossamer.ops.common.read_commands import is_read
from gossamer.ops.diagnosis.actions import Task
from gossamer.ops.diagnosis.finding import NOTICE, WARNING, Finding, Kind, Place
from gossamer.ops.diagnosis.rule import sample_rule
from gossamer.ops.diagnosis.server_view import Server
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.diagnosis.window import Window
from gossamer.ops.sampling.acl_log import denials
from gossamer.ops.sampling.standby_view import statuses

STANDBY: Final = Kind(
    "standby", "`gossamer standby status` finds a problem, or the status of a known site cannot be read."
)
STANDBY_RISK: Final = Kind("standby-risk", "`gossamer standby status` has a warning.")
STANDBY_WRITES: Final = Kind("standby-writes", "Clients try to write to a read-only standby site.")

READ_ONLY_ROLES: Final = ("standby", "former")
WRITE_REFUSALS: Final = ("READONLY", "STANDBY", "NOPERM")  # the error codes of a read-only site


@sample_rule(rank=0)
def site_statuses(window: Window) -> Iterator[Finding]:
    for name, status in statuses(window.latest).items():
        check = Step("Check the site again after removing the cause", tool_command("standby status", name))
        for severity, kind, title, lines in (
            (WARNING, STANDBY, "The standby site is not healthy", status["problems"]),
            (NOTICE, STANDBY_RISK, "The standby site has a risk", status.get("warnings")),
        ):
            if lines:
                why = f"Its status says: {'; '.join(lines)}."
                yield Finding(severity, kind, Place(name), title, why, steps=[check], is_lower_bound=True)


def refuses_writes_as_standby(server: Server) -> bool:
    """Whether a server belongs to a read-only site, and has denied nothing but commands that write.

    Such refusals are intended, so no rule may advise granting the right.
    """
    status = statuses(server.window.latest).get(server.node.system)
    if status is None or status["role"] not in READ_ONLY_ROLES:
        return False
    return all(
        each.reason == "command" and not is_read(each.denied.encode(errors="replace").split(b"|"))
        for each in denials(server.node)
        if each.reason != "auth"
    )


def standby_writes_finding(
    server: Server, who: str, since: float = 0.0, explains: Iterable[str] = ()
) -> Finding:
    """What the rules for denials and errors report instead if `refuses_writes_as_standby` holds."""
    active = statuses(server.window.latest)[server.node.system]["active"]
    return server.finding(
        NOTICE,
        STANDBY_WRITES,
        "Clients try to write to a standby site",
        "The site is read-only, so it refuses their commands.",
        [Step(f"Point the clients at {active}, the active site", Task("point-clients"))],
        who=who,
        since=since,
        is_lower_bound=True,
        explains=explains,
    )
