"""A hostile primary as a fuzzer: whatever it sends, its replicas live, answer, and follow the next honest one.

Owns: real replicas, one for each way of loading a snapshot, and their primary. As a program it runs a
campaign:

    PYTHONPATH=src:tests python -m fuzz.hostile_campaign --inputs 100000 --seed 1

An input is one connection of a replica: answers to the handshake, ids, offsets, a snapshot with its fields, a
stream, all of them true, damaged or false, and cut anywhere. Claims, after each: the process lives and
answers within a deadline. After every few inputs: an honest primary is followed, its data set is there and
nothing else, clients read and write, no bug is logged, and memory is what such a data set takes. Now and then
a replica is killed, and starts from a file with false replication fields.
"""

from __future__ import annotations

import argparse
import contextlib
import random
import select
import socket
import sys
import time
from collections import Counter

from fuzz.hostile_words import FIELDS, IDS, NUMBERS, Words
from gossamer.base import build
from support.samples.small_snapshot import snapshot
from support.servers import ServerProcess
from support.systems.scripted_primary import ScriptedPrimary, full_answer, stream_of
from support.wire import Reply, WireClient

MODES = {
    "disabled": ["--repl-diskless-load", "disabled"],
    "on-empty-db": ["--repl-diskless-load", "on-empty-db"],
    "swapdb": ["--repl-diskless-load", "swapdb"],
    "swapdb with an append only file": [
        "--repl-diskless-load",
        "swapdb",
        "--appendonly",
        "yes",
        "--appendfsync",
        "no",
    ],
}
OPTIONS = [
    "--databases", "16", "--repl-timeout", "20", "--busy-reply-threshold", "50", "--proto-max-bulk-len", "1mb",
    "--replica-serve-stale-data", "yes", "--loglevel", "notice", "--save", "",
]  # fmt: skip
ANSWER_WITHIN_S = 30.0
SILENCE_S = 0.3  # of a replica that waits for the rest of an answer
HONEST_EVERY = 25
RESTART_EVERY = 1000
PROGRESS_EVERY = 2000
MEMORY_MAX_BYTES = 400 << 20
BUGS = ("A bug in", "ends because of a bug", "Traceback", "internal error")


class Defect(AssertionError):
    """A claim that does not hold."""


class Victim:
    """One replica, and the two addresses of the primary between which it is sent to and fro."""

    def __init__(self, mode: str, primaries: list[ScriptedPrimary]) -> None:
        self.server = ServerProcess("gossamer", [*OPTIONS, *MODES[mode]])
        self.mode = mode
        self.primaries = primaries
        self.turn = 0
        self.client: WireClient | None = None
        self.log_read = 0
        self.inputs = 0

    def call(self, *words: str) -> Reply:
        """Ask it something, over a new connection where the last one is gone; Defect where no answer comes."""
        deadline = time.monotonic() + ANSWER_WITHIN_S
        while True:
            if self.server.process is None or self.server.process.poll() is not None:
                raise Defect(f"the replica has ended:\n{self.server.log_tail(3000)}")
            try:
                if self.client is None:
                    self.client = self.server.client(timeout_s=ANSWER_WITHIN_S)
                reply = self.client.call(*words)
                if not reply.raw.startswith((b"-LOADING", b"-BUSY")):
                    return reply
                self.primaries[self.turn].hang_up()  # it waits for a snapshot that does not come
            except TimeoutError:
                raise Defect(f"no answer to {words} within {ANSWER_WITHIN_S} s") from None
            except OSError:
                self.client = None
            if time.monotonic() > deadline:
                raise Defect(f"no {words[0]} within {ANSWER_WITHIN_S} s: {self.server.log_tail(1500)}")
            time.sleep(0.001)

    def turn_to_next(self) -> ScriptedPrimary:
        """Have it connect to the other address at once, with all that it believes of its history."""
        self.primaries[self.turn].hang_up()
        self.turn = 1 - self.turn
        primary = self.primaries[self.turn]
        drain(primary.listener)
        reply = self.call("REPLICAOF", "127.0.0.1", str(primary.port))
        if not reply.raw.startswith(b"+OK"):
            raise Defect(f"REPLICAOF: {reply}")
        return primary

    def check_log(self) -> None:
        with self.server.log.open("rb") as log:
            log.seek(self.log_read)
            text = log.read().decode("utf-8", "replace")
            self.log_read = log.tell()
        for bug in BUGS:
            if bug in text:
                at = text.index(bug)
                raise Defect(f"in the log: {text[max(0, at - 300) : at + 1500]}")

    def memory_bytes(self) -> int:
        try:
            return self.server.resident_bytes()
        except OSError, IndexError:  # it has ended
            return 0

    def restart(self, rng: random.Random) -> None:
        """After a crash, with a snapshot whose fields are not to be believed."""
        self.server.crash()
        self.client = None
        for left in self.server.directory.glob("appendonlydir/*"):
            left.unlink()
        fields = {rng.choice(FIELDS[:3]): rng.choice([*IDS, *NUMBERS]) for _ in range(5)}
        (self.server.directory / "dump.rdb").write_bytes(snapshot(3, fields))
        try:
            self.server.start()
        except RuntimeError as error:
            raise Defect(f"it does not start with the fields {fields}: {error}") from None


def drain(listener: socket.socket) -> None:
    """Drop connections that were not accepted."""
    while select.select([listener], [], [], 0)[0]:
        listener.accept()[0].close()


class Campaign:
    """All replicas, in turn. `counts` records what happened."""

    def __init__(self, seed: int, modes: list[str]) -> None:
        self.seed = seed
        self.words = Words()
        self.counts: Counter[str] = Counter()
        self.most_memory = 0
        self.modes = modes
        self.victims: list[Victim] = []

    def __enter__(self) -> Campaign:
        for mode in self.modes:
            self.victims.append(
                Victim(mode, [ScriptedPrimary(ANSWER_WITHIN_S), ScriptedPrimary(ANSWER_WITHIN_S)])
            )
        return self

    def __exit__(self, *_: object) -> None:
        for victim in self.victims:
            victim.server.stop()
            for primary in victim.primaries:
                primary.__exit__()

    def run(self, first: int, count: int, progress: bool = False) -> None:
        """Inputs by their numbers; raises Defect, which names the number."""
        started = time.monotonic()
        for number in range(first, first + count):
            rng = random.Random(f"{self.seed}:{number}")
            victim = self.victims[number % len(self.victims)]
            try:
                self.one(victim, rng)
                victim.inputs += 1
                if victim.inputs % HONEST_EVERY == 0:
                    self.be_honest(victim, rng)
                if victim.inputs % RESTART_EVERY == 0:
                    victim.restart(rng)
                    self.counts["restarts"] += 1
            except Defect as defect:
                raise Defect(
                    f"input {number} of seed {self.seed}, repl-diskless-load {victim.mode}: {defect}"
                ) from None
            if progress and (number + 1 - first) % PROGRESS_EVERY == 0:
                rate = (number + 1 - first) / (time.monotonic() - started)
                print(f"{number + 1 - first} inputs, {rate:.0f}/s, {dict(self.counts)}", flush=True)

    def one(self, victim: Victim, rng: random.Random) -> None:
        """One connection, from its first request until either side closes it."""
        primary = victim.turn_to_next()
        try:
            primary.accept(SILENCE_S)
            while True:
                request = primary.read_request()
                if request[0] == b"PSYNC":
                    break
                primary.send_raw(self.words.answer(rng, request))
            said = self.words.resynchronisation(rng, request)
            self.counts["synchronisations"] += 1
            self.counts["bytes"] += len(said)
            cut = rng.randrange(len(said) + 1)
            primary.send_raw(said[:cut])
            if rng.random() < 0.8:
                primary.send_raw(said[cut:])
                self.counts["heard out"] += 1
        except TimeoutError:
            self.counts["silent replicas"] += 1
        except ConnectionError, OSError:
            self.counts["hung up on"] += 1
        if rng.random() < 0.5:
            primary.hang_up()
        victim.call("PING")

    def be_honest(self, victim: Victim, rng: random.Random) -> None:
        """An honest primary at last: it is followed, and clients are served."""
        deadline = time.monotonic() + ANSWER_WITHIN_S
        primary = victim.turn_to_next()
        told = stream_of(("SELECT", 3), ("SET", "k", "v"), ("INCR", "n"))
        offset = rng.randrange(1000)
        while True:
            try:
                primary.await_psync()
                primary.send_raw(full_answer(snapshot(5), offset) + told)
                primary.await_acknowledgement(offset + len(told))
                break
            except ConnectionError, TimeoutError:
                if time.monotonic() > deadline:
                    raise Defect(
                        f"an honest primary is not followed: {victim.server.log_tail(2500)}"
                    ) from None
        keys = victim.call("INFO", "keyspace").raw
        if b"db0:keys=5," not in keys or b"db3:keys=2," not in keys or keys.count(b"keys=") != 2:
            raise Defect(f"not the honest data set: {keys!r}")
        if not victim.call("SET", "k", "v").raw.startswith(b"-READONLY"):
            raise Defect("a replica takes writes")
        victim.call("REPLICAOF", "NO", "ONE")
        for words, wanted in ((("SET", "own", "1"), b"+OK\r\n"), (("GET", "own"), b"$1\r\n1\r\n")):
            reply = victim.call(*words).raw
            if reply != wanted:
                raise Defect(f"{words} of a primary: {reply!r}")
        victim.check_log()
        memory = victim.memory_bytes()
        self.most_memory = max(self.most_memory, memory)
        if memory > MEMORY_MAX_BYTES:
            raise Defect(f"{memory >> 20} MB for seven keys")
        self.counts["honest synchronisations"] += 1


def main() -> int:
    arguments = argparse.ArgumentParser(description="Be a hostile primary to replicas of every kind.")
    arguments.add_argument("--inputs", type=int, default=100_000)
    arguments.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1 << 32))
    arguments.add_argument("--first", type=int, default=0, help="the number of the first input")
    arguments.add_argument("--mode", action="append", choices=list(MODES), help="only these replicas")
    options = arguments.parse_args()
    print(f"a hostile primary, {build.mode()}: {options.inputs} inputs, seed {options.seed}", flush=True)
    with Campaign(options.seed, options.mode or list(MODES)) as campaign:
        try:
            campaign.run(options.first, options.inputs, progress=True)
        except Defect as defect:
            print(f"DEFECT {defect}")
            return 1
        for name, count in sorted(campaign.counts.items()):
            print(f"{count:10} {name}")
        print(f"no defect in {options.inputs} inputs; a replica took at most {campaign.most_memory >> 20} MB")
    return 0


if __name__ == "__main__":
    with contextlib.suppress(KeyboardInterrupt):
        sys.exit(main())
