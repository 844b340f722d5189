"""A primary and its replicas with `durability quorum`, as real processes."""

import itertools
import shutil
import threading
from contextlib import ExitStack, suppress

from support.servers import ServerProcess, wait_until

AOF = ("--appendonly", "yes")
QUORUM = (*AOF, "--durability", "quorum")


def await_group(primary, members=3):
    primary.wait_for_info(quorum_state="serving", quorum_members=members, quorum_members_online=members)


def await_log(primary, *replicas):
    """Wait until the replicas have the primary's present log. A PING may extend it at any time."""
    offset = int(primary.info()["quorum_log_offset"])
    wait_until(
        lambda: all(int(each.info().get("quorum_log_offset", 0)) >= offset for each in replicas),
        60,
        "the log",
    )


def lose_disk(server):
    server.crash()
    shutil.rmtree(server.directory)
    server.directory.mkdir()


def restart(server, primary=None):
    """Start a stopped server as the replica of `primary`, or as a primary."""
    if "--replicaof" in server.arguments:
        del server.arguments[server.arguments.index("--replicaof") :]
    server.arguments += ["--replicaof", "127.0.0.1", str(primary.port)] if primary else []
    server.start()


def promote(server, *replicas):
    assert server.value("REPLICAOF", "NO", "ONE") == b"OK"
    for replica in replicas:
        assert replica.value("REPLICAOF", "127.0.0.1", server.port).startswith(b"OK")


class Servers(ExitStack):
    def start(self, options=QUORUM, primary=None, kind="gossamer"):
        link = ["--replicaof", "127.0.0.1", str(primary.port)] if primary else []
        return self.enter_context(ServerProcess(kind, ["--repl-diskless-sync-delay", "0", *options, *link]))

    def group(self, options=QUORUM, members=3):
        primary = self.start(options)
        replicas = [self.start(options, primary) for _ in range(members - 1)]
        await_group(primary, members)
        return [primary, *replicas]


class Writer(threading.Thread):
    """Adds numbers to a set on whichever server accepts them, and remembers those that were acknowledged."""

    def __init__(self, servers, key="numbers"):
        super().__init__(daemon=True)
        self.servers, self.key = list(servers), key
        self.acknowledged = set()
        self.stopping = threading.Event()

    def run(self):
        numbers = itertools.count()
        for server in itertools.cycle(self.servers):
            with suppress(OSError), server.client() as client:
                while not self.stopping.wait(0.01):
                    if client.call("SADD", self.key, number := next(numbers)).is_error:
                        break
                    self.acknowledged.add(number)
            if self.stopping.wait(0.01):
                return

    def await_more(self):
        count = len(self.acknowledged)
        wait_until(lambda: len(self.acknowledged) > count + 5, 60, "writes")

    def __enter__(self):
        self.start()
        self.await_more()
        return self

    def __exit__(self, *_):
        self.stopping.set()
        self.join()

    def lost_on(self, server):
        return self.acknowledged - set(map(int, server.value("SMEMBERS", self.key)))
