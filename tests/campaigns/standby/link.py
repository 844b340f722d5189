"""Two network namespaces, and a link between them that delays packets and can be cut.

Each namespace has a TUN device. This file, run as a program, relays the packets between the two, because many
kernels lack netem. A cut drops packets silently. The bandwidth is limited only by TCP's windows.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import select
import socket
import struct
import subprocess
import sys
import time
from collections import deque
from typing import Final

TUNSETIFF: Final = 0x400454CA
TUN_WITHOUT_HEADER: Final = 0x0001 | 0x1000
MTU: Final = 9000  # the relay's cost is per packet
CUT, HEAL = b"c", b"h"


def require_tun() -> None:
    from campaigns.not_run import not_run  # the relay runs without the package

    if not os.access("/dev/net/tun", os.R_OK | os.W_OK):
        not_run("the link between the sites needs /dev/net/tun, which usually takes root")


class Link:
    def __init__(self, round_trip_ms: float) -> None:
        from support.network.namespaces import Machine  # the relay runs without the package

        self.ends = Machine("a", "10.1.0.1"), Machine("b", "10.1.0.2")
        devices = []
        for machine in self.ends:
            with machine.inside():
                devices.append(os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK))
                fcntl.ioctl(devices[-1], TUNSETIFF, struct.pack("16sH22x", b"wan", TUN_WITHOUT_HEADER))
            machine.run("ip", "link", "set", "lo", "up")
            machine.run("ip", "address", "add", f"{machine.address}/24", "dev", "wan")
            machine.run("ip", "link", "set", "wan", "mtu", str(MTU), "txqueuelen", "10000", "up")
        words = [sys.executable, "-I", __file__, str(round_trip_ms / 2000), *map(str, devices)]
        self.relay = subprocess.Popen(words, stdin=subprocess.PIPE, pass_fds=devices, bufsize=0)
        for device in devices:
            os.close(device)

    def cut(self) -> None:
        self.relay.stdin.write(CUT)

    def heal(self) -> None:
        self.relay.stdin.write(HEAL)

    def round_trip_ms(self) -> float:
        """The median time of a TCP handshake."""
        near, far = self.ends
        with far.inside():
            listener = socket.create_server((far.address, 0))
        times_s = []
        with listener, near.inside():
            for _ in range(5):
                began_s = time.monotonic()
                socket.create_connection(listener.getsockname(), timeout=10).close()
                times_s.append(time.monotonic() - began_s)
        return sorted(times_s)[2] * 1000

    def close(self) -> None:
        self.relay.stdin.close()
        self.relay.wait()
        for machine in self.ends:
            os.close(machine.descriptor)


def relay(delay_s: float, first: int, second: int) -> None:
    """Runs until standard input, which carries CUT and HEAL, is closed."""
    other = {first: second, second: first}
    in_transit: deque[tuple[float, int, bytes]] = deque()
    is_cut = False
    while True:
        wait_s = max(0.0, in_transit[0][0] - time.monotonic()) if in_transit else None
        for ready in select.select([0, first, second], [], [], wait_s)[0]:
            if ready == 0:
                if not (order := os.read(0, 1)):
                    return
                is_cut = order == CUT
                continue
            with contextlib.suppress(BlockingIOError):
                for _ in range(64):
                    packet = os.read(ready, MTU)
                    in_transit.append((time.monotonic() + delay_s, other[ready], packet))
        while in_transit and in_transit[0][0] <= time.monotonic():
            _, device, packet = in_transit.popleft()
            if not is_cut:
                os.write(device, packet)


if __name__ == "__main__":
    relay(float(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3]))
