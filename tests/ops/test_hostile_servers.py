"""The tools against servers that send bad replies: one error line, no traceback, and no terminal escapes."""

import socket
import threading
from pathlib import Path

import pytest

from gossamer.cli.main import main

DUMP = Path(__file__).resolve().parents[1] / "data" / "rdb" / "redis-7.0.rdb"
ESCAPE = "\x1b[2J"
SERVER = "redis_version:7.0.15\r\nrun_id:abc\r\nredis_mode:{}\r\nrole:{}\r\ntotal_commands_processed:5\r\n"
ALONE, REPLICA, CLUSTER = (
    SERVER.format(mode, role)
    for mode, role in (("standalone", "master"), ("standalone", "slave"), ("cluster", "master"))
)
LINE = "a" * 40 + " 127.0.0.1:7000@17000 myself,master - 0 0 {} connected {}"
# The replies to INFO and CLUSTER NODES.
LIES = {
    "numbers": (
        ALONE + "used_memory:nan\r\nconnected_clients:1e999\r\ndb0:keys=abc\r\ndb1:keys=" + "9" * 30,
        "",
    ),
    "a replica without a port": (ALONE + "slave0:ip=1.2.3.4,port=abc,state=online", ""),
    "a replica without anything": (ALONE + "slave0:garbage", ""),
    "a primary without a port": (REPLICA + f"master_host:{ESCAPE}\r\nmaster_port:abc", ""),
    "a primary behind all ports": (REPLICA + "master_host:127.0.0.1\r\nmaster_port:99999999", ""),
    "nodes": (CLUSTER, f"{ESCAPE}garbage\nand more\n"),
    "an epoch": (CLUSTER, LINE.format("z", "0-5") + "\n"),
    "a billion slots": (CLUSTER, LINE.format("1", "0-999999999") + "\n"),
    "a version": (ALONE + f"redis_version:{ESCAPE}<script>", ""),
    "nothing": ("", ""),
}
TOOLS = (
    "stat 127.0.0.1:PORT 0.01 2",
    "stat -v --csv 127.0.0.1:PORT 0.01 2",
    "rdb redis://127.0.0.1:PORT",
    "backup redis://127.0.0.1:PORT PLACE",
    f"restore {DUMP} redis://127.0.0.1:PORT",
    "cli -p PORT --stat -r 2 -i 0.01",
    "cli -p PORT --bigkeys",
    "cli -p PORT --scan",
    "cluster check 127.0.0.1:PORT",
)


def bulk(text):
    return b"$%d\r\n%b\r\n" % (len(text.encode()), text.encode())


class Liar:
    """A server that understands every request and answers nonsense."""

    def __init__(self, info, nodes):
        self.answers = {"INFO": bulk(info), "CLUSTER NODES": bulk(nodes), "DBSIZE": b":5\r\n"}
        self.answers["TYPE"] = b"+%b\r\n" % ESCAPE.encode()
        self.answers["SCAN"] = b"*2\r\n$1\r\n0\r\n*2\r\n" + bulk(ESCAPE) + bulk("b")
        self.answers["PSYNC"] = b"+FULLRESYNC " + b"a" * 40 + b" xyz\r\n$-5\r\n"
        self.socket = socket.create_server(("127.0.0.1", 0))
        self.port = self.socket.getsockname()[1]
        threading.Thread(target=self.listen, daemon=True).start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.socket.shutdown(socket.SHUT_RDWR)
        self.socket.close()

    def listen(self):
        while True:
            try:
                client = self.socket.accept()[0]
            except OSError:
                return
            threading.Thread(target=self.serve, args=(client,), daemon=True).start()

    def serve(self, client):
        with client, client.makefile("rb") as file:
            try:
                while line := file.readline():
                    words = []
                    for _ in range(int(line[1:])):
                        words.append(file.read(int(file.readline()[1:]) + 2)[:-2].decode("latin-1").upper())
                    answer = self.answers.get(" ".join(words[:2]), self.answers.get(words[0], b"+OK\r\n"))
                    client.sendall(answer)
            except OSError:
                return


@pytest.mark.sample(1)
@pytest.mark.slow
@pytest.mark.parametrize("lie", LIES)
def test_no_bad_reply_breaks_a_tool_or_a_terminal(lie, tmp_path, capfd):
    with Liar(*LIES[lie]) as liar:
        for tool in TOOLS:
            words = tool.replace("PORT", str(liar.port)).replace("PLACE", str(tmp_path)).split()
            status = main(words)
            out, err = capfd.readouterr()
            if "--scan" not in words:  # which gives programs the bytes of the names
                assert ESCAPE not in out + err, tool
            assert status in (0, 1, 3) and (status == 0 or out + err), tool


PLACES = ["x y", "5 127.0.0.1:port", f"5 {ESCAPE}:6379", "5", "9999999999 a:1", "5 a:99999999999"]


@pytest.mark.parametrize("place", PLACES)
def test_a_redirection_to_nowhere_is_an_error_like_others(place, capfd):
    with Liar("", "") as liar:
        liar.answers["GET"] = f"-MOVED {place}\r\n".encode()
        assert main(["cli", "-c", "-p", str(liar.port), "get", "a"]) == 0
        assert capfd.readouterr().out == f"MOVED {place}\n\n"
