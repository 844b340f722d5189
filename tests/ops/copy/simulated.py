"""Servers of the tools' simulator with the interface of `ServerProcess`, so that `do`, `data` and `copying` work."""

from sim.tools.processes import BlockingSocket
from sim.tools.systems import Cluster
from support.servers import ServerProcess
from support.wire import WireClient, take_replies

AT_ONCE = {"repl_diskless_sync_delay": 0, "save": '""'}


class Client(WireClient):
    def __init__(self, server, timeout_s):
        self.start(BlockingSocket(server.world.scheduler, server.connect(), timeout_s), timeout_s)

    def _fill(self, timeout_s):
        data = self.socket.recv(1 << 20)
        self.closed_by_server = not data
        self._buffer += data
        self._ready += take_replies(self._buffer)
        return bool(data)


class Node:
    call, value, info = ServerProcess.call, ServerProcess.value, ServerProcess.info

    def __init__(self, server):
        self.server, self.port = server, server.port
        self.crash, self.start = server.kill, server.start

    def client(self, protocol=2, timeout_s=60):
        return Client(self.server, timeout_s)

    def restart(self):
        self.crash()
        self.start()


def single(world, **settings):
    return Node(world.add(f"s{len(world.servers)}").configure(**AT_ONCE | settings).start())


def shards(world, *sizes):
    return list(map(Node, Cluster(world, sizes, 0, f"c{len(world.servers)}", **AT_ONCE).servers))
