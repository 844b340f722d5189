"""The client of the scenarios. It runs in a pod, with the standard library only, and knows nothing of Sentinel.

    client.py write HOST              writes ten keys a second, and records those that were acknowledged
    client.py verify HOST [POD...]    reads them back through HOST, and counts their copies on the pods

The password is in /tmp/password. With /run/tls and without $PLAIN, connections use TLS and check the host name.
"""

import json
import os
import socket
import ssl
import sys
import time
from collections import Counter
from pathlib import Path

RECORD = Path("/tmp/acknowledged")
PASSWORD = Path("/tmp/password")
PRELOADED = 2000
RECONNECT_S = 2.0  # so that routing and passwords are tested all the time


class ReplyError(Exception):
    pass


class Connection:
    def __init__(self, host, user="default", password=None, address=None, timeout_s=15):
        self.socket = socket.create_connection((address or host, 6379), 1)
        self.socket.settimeout(timeout_s)
        if os.path.exists("/run/tls") and "PLAIN" not in os.environ:
            context = ssl.create_default_context(cafile="/run/tls/ca.crt")
            self.socket = context.wrap_socket(self.socket, server_hostname=host)
        self.file = self.socket.makefile("rb")
        self.call("AUTH", user, password or PASSWORD.read_text())

    def call(self, *words):
        self.send(*words)
        return self.read()

    def send(self, *words):
        encoded = [str(word).encode() for word in words]
        self.socket.sendall(
            b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(w), w) for w in encoded)
        )

    def read(self):
        line = self.file.readline().decode()
        if not line.endswith("\r\n"):
            raise ConnectionError("closed")
        kind, text = line[0], line[1:-2]
        if kind == "-":
            raise ReplyError(text)
        if kind == "$":
            return None if text == "-1" else self.file.read(int(text) + 2)[:-2].decode()
        return [self.read() for _ in range(int(text))] if kind == "*" else text


class Client:
    """Follows MOVED and ASK, and remembers nothing of them."""

    def __init__(self, seed, connect=Connection):
        self.seed = seed
        self.connect = connect
        self.connections = {}

    def call(self, *words):
        host, is_asking = self.seed, False
        for _ in range(5):
            if host not in self.connections:
                self.connections[host] = self.connect(host)
            try:
                if is_asking:
                    self.connections[host].call("ASKING")
                return self.connections[host].call(*words)
            except ReplyError as error:
                if not str(error).startswith(("MOVED ", "ASK ")):
                    raise
                host, is_asking = str(error).split()[2].rpartition(":")[0], str(error).startswith("ASK")
        raise ReplyError("too many redirections")


def value_of(number):
    """With the client's name, so that another release's data does not pass for this one's."""
    return f"{socket.gethostname()} {number:08}".ljust(1024, ".")


def write(host):
    earlier = RECORD.read_text().splitlines() if RECORD.exists() else []
    number = int(earlier[-1].split()[0]) if earlier else 0
    client, connected_s, acknowledged = Client(host), time.monotonic(), len(earlier)
    with RECORD.open("a", buffering=1) as record:
        while True:
            number += 1
            if time.monotonic() - connected_s > RECONNECT_S:
                client, connected_s = Client(host), time.monotonic()
            try:
                assert client.call("SET", f"k:{number}", value_of(number)) == "OK"
                record.write(f"{number} {time.time()}\n")
                acknowledged += 1
            except (OSError, ReplyError) as error:
                print(time.strftime("%H:%M:%S"), number, repr(error), flush=True)
                client = Client(host)
                time.sleep(0.2)
            if acknowledged > PRELOADED:
                time.sleep(0.1)


def read_all(host, numbers, prefix="k:"):
    """In pipelines. Any error but MOVED ends the program, and the caller tries again."""
    connection, values, moved = Connection(host), {}, {}
    for start in range(0, len(numbers), 200):
        for number in numbers[start : start + 200]:
            connection.send("GET", f"{prefix}{number}")
        for number in numbers[start : start + 200]:
            try:
                values[number] = connection.read()
            except ReplyError as error:
                if not str(error).startswith("MOVED "):
                    raise
                moved.setdefault(str(error).split()[2].rpartition(":")[0], []).append(number)
    for other, rest in moved.items():
        values |= read_all(other, rest, prefix)
    return values


def own_keys(pod):
    connection = Connection(pod)
    if any(connection.call("CONFIG", "GET", "group-members")[1:]):
        connection.call("READONLY")  # or a member forwards the command to the primary
    return connection.call("KEYS", "k:*")


def verify(host, *pods):
    rows = [line.split() for line in RECORD.read_text().split("\n")[:-1]]
    values = read_all(host, [int(number) for number, _ in rows])
    lost = sorted(number for number, value in values.items() if value != value_of(number))
    copies = Counter(key for pod in pods for key in own_keys(pod))
    kept = {int(number) for number, _ in rows} - set(lost)
    fewest = min((copies[f"k:{number}"] for number in kept), default=0)
    print(json.dumps({"times": [float(at) for _, at in rows], "lost": lost, "copies": fewest}))


def call(host, user, password, *words):
    try:
        print(Connection(host, user, password).call(*words))
    except ReplyError as error:
        print(error)


def issuer(host, port):
    context = ssl.create_default_context(cafile="/run/tls/ca.crt")
    with context.wrap_socket(
        socket.create_connection((host, int(port)), 5), server_hostname=host
    ) as connection:
        print(connection.getpeercert()["issuer"])


def last():
    rows = RECORD.read_text().split("\n")[:-1]
    print(time.time() - float(rows[-1].split()[1]) if len(rows) > PRELOADED else "inf")


if __name__ == "__main__":
    {"write": write, "verify": verify, "call": call, "issuer": issuer, "last": last}[sys.argv[1]](
        *sys.argv[2:]
    )
