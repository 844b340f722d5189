"""Fuzzing the cluster's bus: damaged packets from unknown nodes and from members, cut anywhere, sent to a
settled node.

Owns: the making of packets and what must hold after each. As a program it runs a campaign:

    PYTHONPATH=src:tests python -m fuzz.bus_fuzz --inputs 1000000 --seed 1

Claims: no exception but BadStream and BadPacket escapes; what an unknown node sends changes neither slots nor
epochs; nodes.conf can be read again; a reader never holds more than it was fed.
"""

from __future__ import annotations

import argparse
import random
import sys
import time

from gossamer.base import build
from gossamer.cluster import gossip, roles
from gossamer.cluster.nodes import Link
from gossamer.cluster.nodes_file import file_text, read_file
from gossamer.cluster.wire import (
    FAIL,
    HEADER_BYTES,
    ID_BYTES,
    MEET,
    MODULE,
    PUBLISH,
    PUBLISHSHARD,
    TYPE_COUNT,
    UPDATE,
    BadPacket,
    BadStream,
    Message,
    decode,
    encode,
)
from gossamer.server.cluster.bus import PacketReader
from sim.cluster.simulator import Observer, Process, Simulator

IN_ONE_WORLD = 2000  # members' packets change it
LOOK_EVERY = 100
SENDER_AT = 40


def settled_simulator(seed: int = 1) -> Simulator:
    """Three shards with a replica each, which know one another."""
    simulator = Simulator(seed, Observer(), shards=3, replicas=1)
    simulator.found()
    simulator.run_until(simulator.now + 6000)
    for index in range(3, 6):
        process = simulator.processes[index]
        process.machine.core.now_ms = simulator.now
        primary = simulator.node_of(simulator.processes[index - 3], process)
        assert primary is not None
        roles.follow(process.machine.core, primary)
    simulator.run_until(simulator.now + 4000)
    assert all(process.state.is_ok for process in simulator.processes)
    return simulator


def packet(rng: random.Random, sender: Process, is_member: bool) -> bytes:
    """One of any kind, as it could be, then damaged in some places or cut."""
    kind = rng.randrange(TYPE_COUNT)
    message = sender.machine.core.new_message(kind)
    state = sender.state
    if kind <= MEET:
        message.gossip = gossip.choose_entries(sender.machine.core)
    elif kind in (FAIL, UPDATE):
        node = rng.choice(state.order)
        message.about, message.about_epoch, message.about_slots = node.node_id, rng.randrange(99), node.slots
    elif kind in (PUBLISH, PUBLISHSHARD):
        message.channel, message.payload = b"news", rng.randbytes(rng.randrange(40))
        message.is_light = rng.random() < 0.3
    elif kind == MODULE:
        message.payload = bytes(8) + (3).to_bytes(4, "big") + b"\x01abc"
    data = bytearray(encode(message))
    if not is_member and not message.is_light:
        data[SENDER_AT : SENDER_AT + ID_BYTES] = b"%040x" % rng.getrandbits(160)
    for _ in range(rng.choice((0, 1, 1, 2, 5))):
        position = (
            rng.randrange(len(data)) if rng.random() < 0.5 else rng.randrange(min(len(data), HEADER_BYTES))
        )
        if is_member or not SENDER_AT <= position < SENDER_AT + ID_BYTES:
            data[position] = rng.choice((0, 1, 127, 128, 255, rng.randrange(256)))
    if rng.random() < 0.1:
        del data[rng.randrange(len(data)) :]
    return bytes(data)


def send(simulator: Simulator, target: Process, link: Link, data: bytes, cut: int) -> int:
    """Let the bytes arrive in two pieces; how many packets were understood."""
    reader = PacketReader()
    taken = 0
    fed = 0
    for piece in (data[:cut], data[cut:]):
        fed += len(piece)
        try:
            packets = reader.feed(piece)
        except BadStream:
            break
        assert reader.held <= fed
        for whole in packets:
            try:
                message: Message = decode(whole)
            except BadPacket:
                continue
            taken += 1
            target.machine.on_message(link, message, simulator.now)
            target.machine.settle(simulator.now)
    return taken


def fuzz(inputs: int, seed: int) -> int:
    """How many packets were understood. AssertionError, or whatever escaped, where a claim does not hold."""
    rng = random.Random(seed)
    taken = 0
    for begun in range(0, inputs, IN_ONE_WORLD):
        simulator = settled_simulator(rng.randrange(1 << 30))
        target, sender = simulator.processes[:2]
        of_members = begun // IN_ONE_WORLD % 2 == 1
        known = target.state.nodes[sender.state.myself.node_id]
        before = told(target)
        for number in range(min(IN_ONE_WORLD, inputs - begun)):
            link = Link(None, True, simulator.now)
            link.peer_ip = b"10.9.9.9"
            if of_members and known.link is not None and rng.random() < 0.5:
                link = known.link
            data = packet(rng, sender, of_members)
            taken += send(simulator, target, link, data, rng.randrange(len(data) + 1))
            if number % LOOK_EVERY == 0:
                assert of_members or told(target) == before, f"seed {seed}: a stranger was believed"
                assert read_file(file_text(target.state), 1) is not None
    return taken


def told(process: Process) -> tuple[int, list[bytes]]:
    """What an unknown node must not change."""
    state = process.state
    return state.current_epoch, [owner.node_id if owner else b"" for owner in state.owners]


def main() -> int:
    arguments = argparse.ArgumentParser(description="Send damaged packets to a node of a cluster.")
    arguments.add_argument("--inputs", type=int, default=1_000_000)
    arguments.add_argument("--seed", type=int, default=1)
    options = arguments.parse_args()
    started = time.monotonic()
    taken = fuzz(options.inputs, options.seed)
    elapsed_s = time.monotonic() - started
    print(f"{options.inputs:,} packets ({build.mode()}), {taken:,} understood, no defect, {elapsed_s:.0f} s")
    return 0


if __name__ == "__main__":
    sys.exit(main())
