"""The client that runs on each node during faults of nodes, beside client.py.

    probe.py write HOST     two writers, each with five keys a second
    probe.py verify HOST    for each writer, the times of its acknowledged writes, and those that are lost

`pooled` keeps its connections until an error or a timeout; `reconnecting` connects for every write. Like a client with
a DNS cache, both go on with the addresses that they know while DNS is down.
"""

import json
import socket
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path

from client import Client, Connection, ReplyError, read_all

WRITERS = ("pooled", "reconnecting")
TIMEOUT_S = 2
ADDRESSES = {}


def connect(host):
    if host not in ADDRESSES:
        ADDRESSES[host] = socket.gethostbyname(host)
    return Connection(host, address=ADDRESSES[host], timeout_s=TIMEOUT_S)


def prefix(writer):
    return f"{socket.gethostname()}:{writer}:"


def keep_writing(host, writer):
    """A key is retried until it is acknowledged, so that a pause of one shard is a pause of the writer."""
    client, number = Client(host, connect), time.time_ns()
    with Path("/tmp", writer).open("a", buffering=1) as record:
        while True:
            try:
                assert client.call("SET", f"{prefix(writer)}{number}", number) == "OK"
                record.write(f"{number} {time.time()}\n")
                number = time.time_ns()
            except (OSError, ReplyError) as error:
                print(time.strftime("%H:%M:%S"), writer, repr(error), flush=True)
                client = Client(host, connect)
            if writer == "reconnecting":
                client = Client(host, connect)
            time.sleep(0.2)


def write(host):
    for writer in WRITERS:
        threading.Thread(target=keep_writing, args=(host, writer), daemon=True).start()
    while True:
        time.sleep(2)
        for name in list(ADDRESSES):
            with suppress(OSError):
                ADDRESSES[name] = socket.gethostbyname(name)


def verify(host):
    result = {}
    for writer in WRITERS:
        rows = dict(line.split() for line in Path("/tmp", writer).read_text().split("\n")[:-1])
        values = read_all(host, list(rows), prefix(writer))
        lost = [float(at) for number, at in rows.items() if values[number] != number]
        result[writer] = {"times": list(map(float, rows.values())), "lost": lost}
    print(json.dumps(result))


if __name__ == "__main__":
    {"write": write, "verify": verify}[sys.argv[1]](*sys.argv[2:])
