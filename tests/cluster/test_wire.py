"""Packets of the bus: what the real servers send is understood, and written back to the byte."""

from __future__ import annotations

import random

import pytest
from librt.strings import BytesWriter

from gossamer.cluster.wire import (
    EXT_HOSTNAME,
    EXT_SHARD_ID,
    FAIL,
    HAS_EXTENSIONS,
    HEADER_BYTES,
    MFSTART,
    MODULE,
    PING,
    PUBLISH,
    PUBLISHSHARD,
    UPDATE,
    BadPacket,
    BadStream,
    Extension,
    Message,
    decode,
    encode,
    frame_bytes,
    put_entry,
    text_extension,
)

ME = b"a" * 40
OTHER = b"b" * 40


def sample(kind: int) -> Message:
    message = Message(kind, ME)
    message.port, message.bus_port, message.plain_port = 7000, 17000, 6999
    message.ip, message.flags, message.state, message.message_flags = b"10.0.0.1", 0x8123, 1, HAS_EXTENSIONS
    message.current_epoch, message.config_epoch, message.offset = 9, 7, 1 << 40
    message.slots = bytes(range(256)) * 8
    message.primary = OTHER
    if kind == PING:
        entries = BytesWriter()
        put_entry(entries, OTHER, 1, 0xFFFFFFFF, b"::1", 65535, 17001, 0xFFFF, 0)
        message.gossip = entries.getvalue()
        message.extensions = [text_extension(EXT_HOSTNAME, b"one.example"), Extension(EXT_SHARD_ID, ME)]
    message.about, message.about_epoch, message.about_slots = OTHER, 12, bytes(2048)
    message.channel, message.payload = b"news", b"hello \0 world"
    if kind == MODULE:
        message.payload = bytes(8) + (3).to_bytes(4, "big") + b"\x01abc"
    return message


@pytest.mark.parametrize("kind", [PING, FAIL, PUBLISH, PUBLISHSHARD, UPDATE, MFSTART, MODULE])
def test_a_packet_round_trips(kind: int) -> None:
    packet = encode(sample(kind))
    assert frame_bytes(packet, 0) == len(packet)
    assert encode(decode(packet)) == packet


def test_a_light_packet_is_sixteen_bytes_and_the_message() -> None:
    message = sample(PUBLISH)
    message.is_light = True
    packet = encode(message)
    assert len(packet) == 16 + 8 + len(message.channel) + len(message.payload)
    assert frame_bytes(packet, 0) == len(packet)
    assert (decode(packet).channel, decode(packet).payload) == (message.channel, message.payload)


def test_a_header_has_the_documented_offsets() -> None:
    packet = encode(sample(PING))
    assert packet[:4] == b"RCmb"
    assert packet[40:80] == ME and packet[2128:2168] == OTHER
    assert packet[2168:2176] == b"10.0.0.1" and packet[2176:2214] == bytes(38)
    assert int.from_bytes(packet[2250:2252], "big") == 0x8123


def test_a_packet_of_the_wrong_length_is_rejected_and_the_link_stays_open() -> None:
    for kind in (PING, FAIL, PUBLISH, UPDATE, MFSTART, MODULE):
        packet = bytearray(encode(sample(kind)) + b"x")
        packet[4:8] = len(packet).to_bytes(4, "big")
        assert frame_bytes(bytes(packet), 0) == len(packet)
        with pytest.raises(BadPacket):
            decode(bytes(packet))


@pytest.mark.parametrize("head", [b"RCmc", b"GET / HTTP/1.1", b"RCmb" + bytes(4) + bytes(8), b"X"])
def test_garbage_closes_the_link(head: bytes) -> None:
    with pytest.raises(BadStream):
        frame_bytes(head.ljust(14, b"\0") if len(head) > 4 else head, 0)


def test_the_frame_length_is_unknown_until_the_header_type_has_arrived() -> None:
    packet = encode(sample(PING))
    for size in range(14):
        assert frame_bytes(packet[:size], 0) == 0


def test_damaged_packets_raise_only_the_documented_exceptions() -> None:
    chance = random.Random(1)
    packets = [encode(sample(kind)) for kind in (PING, FAIL, PUBLISH, UPDATE, MODULE)]
    refused = 0
    for _ in range(5000):
        packet = bytearray(chance.choice(packets))
        for _ in range(chance.randint(1, 4)):
            place = chance.choice(
                (chance.randrange(16), chance.randrange(2200, HEADER_BYTES), chance.randrange(len(packet)))
            )
            packet[place] = chance.randrange(256)
        data = bytes(packet[: chance.choice((len(packet), chance.randrange(HEADER_BYTES, len(packet) + 1)))])
        try:
            decode(data)
        except BadPacket:
            refused += 1
    assert 500 < refused < 4500  # some damage does not matter, and some does
