"""A local listener that asks every client for a password, and records what it is sent."""

import socketserver
import threading
from contextlib import contextmanager, suppress

APPLICATION = "~app:* &* +@all -@dangerous -@admin"
REPLICATION = "+psync +replconf +ping"
SENTINEL = "&* +multi +slaveof +ping +exec +subscribe +config|rewrite +role +publish +info +client|setname +client|kill"
# As `gossamer acl backup` and `gossamer acl cli --rdb` of 0.3.0 print them.
RELEASED_BACKUP = "~* resetchannels +info +cluster|nodes +psync +replconf"
RELEASED_DOWNLOAD = "~* resetchannels +info +ping +select +command|info +psync +replconf"


class Handler(socketserver.BaseRequestHandler):
    def handle(self):
        with suppress(OSError):
            while data := self.request.recv(65536):
                self.server.received.extend(data)
                self.request.sendall(b"-NOAUTH Authentication required.\r\n" * (1 + data.count(b"\n*")))


@contextmanager
def password_trap():
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as trap:
        trap.daemon_threads, trap.received, trap.port = True, bytearray(), trap.server_address[1]
        threading.Thread(target=trap.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield trap
        finally:
            trap.shutdown()


@contextmanager
def client_as(server, rules, name="limited"):
    """A connection of a user with these rules, and the password `weak`."""
    with server.client() as client:
        assert client.call("ACL", "SETUSER", name, "reset", "on", ">weak", *rules.split()).raw == b"+OK\r\n"
        assert client.call("AUTH", name, "weak").raw == b"+OK\r\n"
        yield client
