"""The rule for a server that cannot write its snapshot or its append-only file."""

from __future__ import annotations

import math
from collections.abc import Iterator
from dataclasses import replace
from typing import Final, NamedTuple

from gossamer.ops.common.amounts import number_of, size_text
from gossamer.ops.common.commands import restore_command, tool_command
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import RunDoctor, Start, Stop, Task
from gossamer.ops.diagnosis.finding import CRITICAL, WARNING, Finding
from gossamer.ops.diagnosis.rule import server_rule
from gossamer.ops.diagnosis.rules.placement import ATTACKED, CLOSE_PORT
from gossamer.ops.diagnosis.server_log import FILES, host_facts, log_name, logged_error, repair_for
from gossamer.ops.diagnosis.server_view import Server, duration, of_application, paragraph
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.sampling.samples import PRIMARY
from gossamer.ops.sampling.write_refusal import WRITE_REFUSAL

RESCUE_DIRECTORY: Final = "rescued-data"  # in the operator's working directory
# INFO says that the last attempt has failed, so its error counts however old it is.
LAST_FAILURE: Final = replace(FILES, span_s=math.inf)
WITHOUT_FORK: Final = (
    "save",
    "flushall",
    "shutdown",
    "config|resetstat",
)  # the last one resets the count of forks


class FileWrite(NamedTuple):
    """One of the ways in which a server writes its data."""

    status_field: str  # of INFO
    name: str
    severity: str  # of its failure
    command: str  # that repeats it; empty if the server does that by itself


WRITES: Final = (
    FileWrite("aof_last_write_status", "write of the append-only file", CRITICAL, ""),
    FileWrite("rdb_last_bgsave_status", "write of the snapshot", CRITICAL, "BGSAVE"),
    FileWrite("aof_last_bgrewrite_status", "rewrite of the append-only file", WARNING, "BGREWRITEAOF"),
)


@server_rule(rank=120)
def failed_save(server: Server) -> Iterator[Finding]:
    write = next(
        (each for each in WRITES if server.node.info.get(each.status_field) not in (None, "ok")), None
    )
    if write is None:
        return
    cause, steps = cause_and_repair(server, write)
    directory = server.settings.get("dir")
    # Without a directory, the steps restart it. In an attacker's, the write would complete the attack.
    if write.command and directory != "" and not ATTACKED.search(directory or ""):
        steps.append(Step("Write the file again", server.cli(write.command)))
    yield server.finding(
        write.severity,
        kinds.PERSISTENCE,
        f"The last {write.name} failed",
        paragraph(cause, effect_text(server, write)),
        steps,
        who=server.senders(of_application(server.rejected)) if "MISCONF" in server.errors else "",
        explains=["MISCONF"],
        variant=write.status_field,
    )


def effect_text(server: Server, write: FileWrite) -> str:
    if refused := server.errors.get("MISCONF", 0):
        text = f"{number_of(refused, 'command was', 'commands were')} refused with MISCONF {server.span}."
    elif write.severity == WARNING:
        text = "The file keeps growing until a rewrite succeeds."
    else:
        text = "A crash now loses data, and the server may refuse writes (MISCONF)."
    if write.command == "BGSAVE" and (saved_at := server.number("rdb_last_save_time")):
        text += f" Nothing was saved for {duration(max(1, server.node.at - server.our_time(saved_at)))}."
    return text


def cause_and_repair(server: Server, write: FileWrite) -> tuple[str, list[Step]]:
    """What is known about the cause of a failure, and the steps that remove it."""
    address, directory = server.node.address, server.settings.get("dir")
    if directory == "":
        return "Its directory has been deleted.", new_directory_steps(server)
    if directory and ATTACKED.search(directory):
        return f"dir is {directory}, which attackers set to run their own programs.", [CLOSE_PORT]
    error = logged_error(server, LAST_FAILURE)
    if reply := WRITE_REFUSAL.result(server.node):
        facts = host_facts(server)
        limit = (
            f"Its files may have {size_text(facts.file_size_limit)} at most." if facts.file_size_limit else ""
        )
        step = repair_for([reply], facts, FILES.repair).step(address, directory)
        return paragraph(f'PING gets "{reply.rstrip(".")}".', error.sentence if error else "", limit), [step]
    if error:
        return error.sentence, [error.step]
    step = Step(f"Remove the cause that {log_name(server)} names", Task("fix-directory", address))
    fork = "The server could not fork." if write.command == "BGSAVE" and could_not_fork(server) else ""
    return paragraph(
        fork, f"Only {log_name(server)} says why, which the doctor reads on the server's host."
    ), [step]


def could_not_fork(server: Server) -> bool:
    """Whether a snapshot has failed without a fork, although nothing has saved in the foreground."""
    has_other_reason = "gossamer_version" in server.node.info or server.total(*WITHOUT_FORK)
    return server.node.number("total_forks") == 0 and not has_other_reason


def new_directory_steps(server: Server) -> list[Step]:
    """The steps for a server whose directory is gone. Only a restart gives it another, and that empties it."""
    address, status = server.node.address, server.node.status
    create = Step("Create its directory again", Task("create-directory", address))
    if server.node.role != PRIMARY:
        primary = str(status.primary)
        return [
            create,
            Step(f"Stop {address}", Stop((address,))),
            Step(f"Start it as a replica of {primary}", Start((address,), replica_of=primary)),
        ]
    if status.connected_replicas > status.stream_readers:
        return [
            Step("Fail over to a replica", tool_command("failover", address)),
            Step("Run the doctor again", RunDoctor()),
        ]
    return [
        Step("Make a backup", tool_command("backup", address, RESCUE_DIRECTORY)),
        create,
        Step(f"Stop {address}", Stop((address,)), loses="the writes since the backup"),
        Step("Start it again", Start((address,))),
        Step("Restore the backup", restore_command(RESCUE_DIRECTORY, address)),
        Step("Save the restored keys", server.cli("BGSAVE", "SCHEDULE")),
    ]
