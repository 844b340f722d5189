"""Processes write through `gossamer.open()` while they and their server are killed at random:
`make campaign NAME=kill ARGS=embedded`.

Each writer appends 0, 1, 2 ... to its own list, and notes in a file each number that was acknowledged. In the end
every such number must be in the list, and none twice. The AOF is rewritten all the time.
"""

import argparse
import itertools
import multiprocessing
import os
import random
import signal
import sys
import tempfile
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path

import redis

import gossamer
from gossamer.server.embedded_directory import EmbeddedDirectory
from support.servers import wait_until

EVENTS = ("server", "server twice", "some openers", "all openers", "everything", "openers during a start")


def write(data, notes):
    client = gossamer.open(data, auto_aof_rewrite_min_size="16kb", auto_aof_rewrite_percentage=10)
    with notes.open("ab", buffering=0) as file:
        for number in itertools.count():
            with suppress(redis.ConnectionError):
                client.rpush(notes.stem, number)
                file.write(b"%d\n" % number)


class Campaign:
    def __init__(self, place, writers, seed):
        self.place, self.data, self.size = place, place.resolve() / "data", writers
        self.random = random.Random(seed)
        self.writers = {}  # by their notes
        self.counts = Counter(lost=0, duplicated=0)
        self.numbers = itertools.count()

    def start_writers(self):
        while len(self.writers) < self.size:
            notes = self.place / f"{next(self.numbers)}.notes"
            notes.touch()
            self.writers[notes] = multiprocessing.get_context("fork").Process(
                target=write, args=(self.data, notes)
            )
            self.writers[notes].start()

    def wait_for_writes(self):
        sizes = {notes: notes.stat().st_size for notes in self.writers}
        wait_until(
            lambda: all(notes.stat().st_size > size for notes, size in sizes.items()), 120, "every writer"
        )

    def kill_writers(self, count):
        for notes in self.random.sample(list(self.writers), count):
            process = self.writers.pop(notes)
            process.kill()
            process.join()
            self.counts["openers killed"] += 1

    def latest_server(self):
        """The process id of the last server that our writers have started, from the log in our directory."""
        log = Path(EmbeddedDirectory(str(self.data)).path_of("server.log"))
        with suppress(FileNotFoundError):  # it is being rotated
            for line in reversed(log.read_text().splitlines()):
                if "just started" in line:
                    return int(line.partition(":")[0])

    def kill_server(self):
        with (
            EmbeddedDirectory(str(self.data)).short_socket_path() as path,
            redis.Redis(unix_socket_path=path) as client,
        ):
            os.kill(client.info("server")["process_id"], signal.SIGKILL)
        self.counts["servers killed"] += 1

    def play(self, event):
        self.start_writers()
        self.wait_for_writes()
        time.sleep(self.random.uniform(0, 0.15))
        known = self.latest_server()
        if event not in ("some openers", "all openers"):
            self.kill_server()
        if event == "server twice":  # the second time while it loads
            wait_until(lambda: self.latest_server() not in (known, None), 120, "the next server")
            with suppress(ProcessLookupError):
                os.kill(self.latest_server(), signal.SIGKILL)
                self.counts["servers killed"] += 1
        elif event != "server":
            time.sleep(self.random.uniform(0, 0.3) if event == "openers during a start" else 0)
            self.kill_writers(self.random.randrange(1, self.size) if event == "some openers" else self.size)
            time.sleep(self.random.uniform(0, 0.1))  # new openers meet a server that is ending

    def check(self):
        EmbeddedDirectory(str(self.data)).wait_for_end()  # so that the data comes from the disk
        with gossamer.open(self.data) as client:
            for notes in self.place.glob("*.notes"):
                acknowledged, stored = notes.read_bytes().split(b"\n")[:-1], client.lrange(notes.stem, 0, -1)
                self.counts["acknowledged"] += len(acknowledged)
                self.counts["lost"] += len(set(acknowledged) - set(stored))
                self.counts["duplicated"] += len(stored) - len(set(stored))
        self.counts["rewrites"] = (
            max(int(base.name.split(".")[2]) for base in self.data.glob("*/*.base.*")) - 1
        )


def run(place, rounds, writers, seed):
    campaign = Campaign(place, writers, seed)
    events = list(itertools.islice(itertools.cycle(EVENTS), rounds))
    campaign.random.shuffle(events)
    assert gossamer.open  # imported once, before the writers fork
    try:
        for event in events:
            campaign.play(event)
    finally:
        campaign.kill_writers(len(campaign.writers))
    campaign.check()
    return campaign.counts


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=200)
    parser.add_argument("--writers", type=int, default=8)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    options = parser.parse_args()
    print(f"seed {options.seed}, {options.rounds} rounds, {options.writers} writers", flush=True)
    with tempfile.TemporaryDirectory() as place:
        counts = run(Path(place), options.rounds, options.writers, options.seed)
    print(", ".join(f"{count} {what}" for what, count in counts.items()))
    sys.exit(bool(counts["lost"] or counts["duplicated"]))


if __name__ == "__main__":
    main()
