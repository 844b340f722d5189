"""Compares servers under another Python, such as an emulated one, with servers under this one.

Each side has a primary, and a replica of the other side's primary. Both primaries get the commands of
float_cases.py. Their replies and AOFs, and the data of all four servers, must be equal. Then each side must get the
same data from a full synchronization with the other, and from the other's RDB file and AOF.
"""

from __future__ import annotations

import argparse
import math
import re
import shutil
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path
from random import Random
from typing import Final

from campaigns.platforms.float_cases import EXACT, ROUNDED, UNQUANTIZED, Command, Group, left_to_luajit
from support.servers import ServerProcess, wait_until
from support.wire import Reply

TIMEOUT_S: Final = 600
SETTINGS: Final = (
    "--enable-debug-command",
    "yes",
    "--repl-diskless-sync-delay",
    "0",
    "--repl-timeout",
    "600",
)
RELEASES: Final = (("redis:8.8", 3), ("redis:7.0", 2))  # they print numbers differently; each with a protocol


class Server(ServerProcess):
    start_timeout_s = TIMEOUT_S

    def __init__(self, python: str, compat: str, *arguments: str, directory: Path | None = None) -> None:
        self.python = python
        super().__init__("gossamer", ["--compat", compat, *SETTINGS, *arguments], directory=directory)

    def command_line(self) -> list[str]:
        fixed = ["--port", str(self.port), "--dir", str(self.directory), "--save", ""]
        # -E, because PYTHONPATH names this side's Gossamer.
        return [self.python, "-E", "-m", "gossamer", "serve", *fixed, *self.arguments]

    def replies(self, commands: list[Command], protocol: int = 2) -> list[Reply]:
        words = [[repr(word) if isinstance(word, float) else word for word in each] for each in commands]
        with self.client(protocol, TIMEOUT_S) as client:
            return [
                reply for at in range(0, len(words), 50) for reply in client.pipeline(words[at : at + 50])
            ]

    def data(self) -> dict[tuple[bytes, str], bytes]:
        """The digest and the serialized value of each key."""
        wait_until(lambda: self.info("persistence")["loading"] == "0", TIMEOUT_S, "the data to be loaded")
        keys, found = self.value("KEYS", "*"), {}
        for name, command in (("digest", ("DEBUG", "DIGEST-VALUE")), ("dump", ("DUMP",))):
            replies = self.replies([(*command, key) for key in keys])
            assert not any(reply.is_error for reply in replies), replies
            found |= {(key, name): reply.raw for key, reply in zip(keys, replies, strict=True)}
        return {
            each: raw
            for each, raw in found.items()
            if each[1] == "digest" or not each[0].startswith(UNQUANTIZED.encode())
        }

    def appended(self) -> bytes:
        return b"".join(path.read_bytes() for path in sorted(self.directory.glob("appendonlydir/*.incr.aof")))


def wait_for_replica(primary: Server, replica: Server) -> None:
    def caught_up() -> bool:
        offset, state = primary.info("replication")["master_repl_offset"], replica.info("replication")
        return state["master_link_status"] == "up" and int(state["master_repl_offset"]) >= int(offset)

    wait_until(caught_up, TIMEOUT_S, "the replica to catch up")


def first_difference(ours: bytes, theirs: bytes) -> str:
    at = next((at for at, pair in enumerate(zip(ours, theirs, strict=False)) if pair[0] != pair[1]), 0)
    return " against ".join(repr(text[max(0, at - 40) : at + 30]) for text in (ours, theirs))


def nearly_equal(ours: Reply, theirs: Reply) -> bool:
    """Equal but for the rounding of float32 sums."""
    if isinstance(ours.value, list) and isinstance(theirs.value, list):
        return len(ours.value) == len(theirs.value) and all(
            map(nearly_equal, ours.value, theirs.value, strict=True)
        )
    try:
        return ours == theirs or math.isclose(
            float(ours.value), float(theirs.value), rel_tol=1e-5, abs_tol=1e-5
        )
    except TypeError, ValueError:  # they are not numbers
        return False


def compare_replies(ours: Server, theirs: Server, group: Group, protocol: int, seed: int) -> int:
    """Prints a line for the group, and returns the number of differences that are not allowed."""
    commands = list(group(Random(seed)))
    replies = ours.replies(commands, protocol), theirs.replies(commands, protocol)
    unequal = [each for each in zip(commands, *replies, strict=True) if each[1] != each[2]]
    wrong, remark = unequal, ""
    if group in ROUNDED:
        wrong = [each for each in unequal if not nearly_equal(*each[1:])]
        remark = f", {len(wrong)} by more than rounding"
    elif group is left_to_luajit:
        wrong, remark = [], ", as they may; the replicas must still follow"
    errors = sum(reply.is_error for reply in replies[0])
    print(
        f"    {group.__name__}: {len(commands)} replies ({errors} errors), {len(unequal)} differ{remark}",
        flush=True,
    )
    for command, our, their in wrong[:10]:
        print(f"      {str(command)[:250]}\n        {first_difference(our.raw, their.raw)}")
    return len(wrong)


def compare_data(title: str, ours: Server, theirs: Server) -> int:
    left, right = ours.data(), theirs.data()
    differing = sorted(each for each in left.keys() | right.keys() if left.get(each) != right.get(each))
    print(
        f"    {title}: {len({key for key, _ in left})} keys, {len({key for key, _ in differing})} differ",
        flush=True,
    )
    for each in differing[:40]:
        print(f"      {each}: {first_difference(left.get(each, b''), right.get(each, b''))}")
    return len(differing)


def compare_copies(source: Server, pythons: list[str], compat: str, title: str) -> int:
    """Both sides load what `source` has. They are compared with each other, since loading may change an encoding."""
    source.value("SAVE")
    differences = 0
    for name, arguments in (
        (
            "full synchronization",
            ("--replicaof", "127.0.0.1", str(source.port), "--dbfilename", "received.rdb"),
        ),
        ("RDB file", ()),
        ("AOF", ("--appendonly", "yes")),
    ):
        with ExitStack() as stack:
            copies = []
            for python in pythons:
                directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
                shutil.copytree(source.directory, directory, dirs_exist_ok=True)
                copies.append(stack.enter_context(Server(python, compat, *arguments, directory=directory)))
                if "--replicaof" in arguments:
                    wait_for_replica(source, copies[-1])
            differences += compare_data(f"{name} from {title}", *copies)
            differences += copies[0].value("DBSIZE") != source.value("DBSIZE")
    return differences


def compare(other: str, compat: str, protocol: int, seed: int) -> int:
    print(f"  {compat}, RESP{protocol}", flush=True)
    pythons = [sys.executable, other]
    with ExitStack() as stack:
        ours, theirs = primaries = [
            stack.enter_context(Server(each, compat, "--appendonly", "yes")) for each in pythons
        ]
        for primary in primaries:
            mode = re.findall(r"mode=(\w+)", primary.log.read_text())[0]
            print(f"    {primary.info('server')['os']}, {mode}, {primary.python}")
        replicas = [
            stack.enter_context(Server(python, compat, "--replicaof", "127.0.0.1", str(primary.port)))
            for python, primary in zip(reversed(pythons), primaries, strict=True)
        ]
        for primary, replica in zip(primaries, replicas, strict=True):
            wait_for_replica(primary, replica)
        differences = sum(
            compare_replies(ours, theirs, group, protocol, seed) for group in (*EXACT, *ROUNDED)
        )
        differences += compare_data("the primaries", ours, theirs)
        same = ours.appended() == theirs.appended() != b""
        verdict = "equal" if same else first_difference(ours.appended(), theirs.appended())
        print(f"    their AOFs: {len(ours.appended())} bytes, {verdict}")
        differences += not same
        differences += compare_replies(ours, theirs, left_to_luajit, protocol, seed)
        for title, primary, replica in zip(("this side", "the other"), primaries, replicas, strict=True):
            wait_for_replica(primary, replica)
            differences += compare_data(f"replication from {title}", primary, replica)
            differences += (
                primary.info("stats")["sync_full"] != "1"
            )  # a second one would have hidden a difference
            differences += compare_copies(primary, pythons, compat, title)
    return differences


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("python", help="has Gossamer installed, with the extra `search`")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    differences = sum(compare(options.python, *release, options.seed) for release in RELEASES)
    print(f"  {differences} differences")
    sys.exit(differences > 0)


if __name__ == "__main__":
    main()
