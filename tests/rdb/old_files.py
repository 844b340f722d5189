"""Files in the formats of Redis 2 to 5, built byte by byte without Gossamer's writer."""

import struct

from gossamer.rdb.crc64 import crc64


def text(data):
    return (bytes([len(data)]) if len(data) < 64 else struct.pack(">H", 0x4000 | len(data))) + data


def ziplist(*entries):
    """Each entry is its encoding and content; a short string has the same bytes as in RDB."""
    body, previous = b"", 0
    for entry in entries:
        item = (bytes([previous]) if previous < 254 else b"\xfe" + struct.pack("<I", previous)) + entry
        body, previous = body + item, len(item)
    return text(struct.pack("<IIH", len(body) + 11, len(body) + 10 - previous, len(entries)) + body + b"\xff")


def key(type_byte, name, value):
    return bytes([type_byte]) + text(name) + value


def file(version, *parts):
    data = b"REDIS%04d" % version + b"".join(parts) + b"\xff"
    return data + struct.pack("<Q", crc64(data)) if version >= 5 else data


def stream(stated_length):
    """The entry 5-0 with f = v."""
    node = b"\x01\x01\x00\x01\x01\x01\x81f\x02\x00\x01" + b"\x02\x01\x00\x01\x00\x01\x81v\x02\x04\x01\xff"
    nodes = b"\x01" + text(struct.pack(">QQ", 5, 0)) + text(struct.pack("<IH", len(node) + 6, 10) + node)
    return key(15, b"stream", nodes + bytes([stated_length, 5, 0, 0]))


A, B = text(b"a"), text(b"b")
WIDTHS = [
    b"\xf1",
    b"\xfd",
    b"\xfe\x9c",
    b"\xc0\x30\xf8",
    b"\xf0\x00\x00\x80",
    b"\xd0\0\0\0\x40",
    b"\xe0" + struct.pack("<q", -(2**40)),
]

FILES = {
    "empty": file(3),
    "databases": file(3, b"\xfe\x00", key(0, b"first", A), b"\xfe\x02", key(0, b"third", B)),
    "milliseconds": file(4, b"\xfc" + struct.pack("<q", 4102444800250), key(0, b"session", A)),
    "seconds": file(2, b"\xfd" + struct.pack("<i", 2000000000), key(0, b"session", A)),
    "strings": file(3, b"\x00\xc0\xf9\xc1\xe8\x03", b"\x00\xc2\x00\x00\x00\x80\xc3\x05\x1e\x00z\xe0\x14\x00"),
    "plain": file(
        3,
        key(1, b"list", b"\x02" + B + A),
        key(2, b"set", b"\x01" + A),
        key(3, b"zset", b"\x02" + A + b"\x031.5" + B + b"\xfe"),
        key(4, b"hash", b"\x01" + A + B),
    ),
    "packed": file(
        4,
        key(9, b"zipmap", text(b"\x01" + A + b"\x01\x02b..\xff")),
        key(10, b"list1", ziplist(*WIDTHS)),
        key(10, b"list2", ziplist(text(b"x" * 300), A)),
        key(11, b"list-like", text(struct.pack("<IIii", 4, 2, -70000, 3))),
        key(12, b"zset", ziplist(A, b"\xf3")),
        key(13, b"hash", ziplist(A, B)),
    ),
    "long lengths": file(
        8,
        key(14, b"list", b"\x02" + ziplist(A) + ziplist(B)),
        key(5, b"zset", b"\x81" + struct.pack(">Q", 1) + A + struct.pack("<d", 0.1)),
    ),
    "stream": file(9, stream(1)),
    "early aux": file(6, b"\xfa" + A + B, key(0, b"k", A)),
    "wrong stream length": file(9, stream(3)),
}
_STREAM = [{"stream": {"entries": {"5-0": ["f", "v"]}, "last_id": "5-0", "groups": {}}}]
# As `gossamer rdb -c json` shows them.
CONTENT = {
    "empty": [],
    "databases": [{"first": "a"}, {"third": "b"}],
    "milliseconds": [{"session": "a"}],
    "seconds": [{"session": "a"}],
    "strings": [{"-7": "1000", "-2147483648": "z" * 30}],
    "plain": [{"list": ["b", "a"], "set": ["a"], "zset": {"a": "1.5", "b": "inf"}, "hash": {"a": "b"}}],
    "packed": [
        {
            "zipmap": {"a": "b"},
            "list1": [str(number) for number in (0, 12, -100, -2000, -(2**23), 2**30, -(2**40))],
            "list2": ["x" * 300, "a"],
            "list-like": ["-70000", "3"],
            "zset": {"a": "2"},
            "hash": {"a": "b"},
        }
    ],
    "long lengths": [{"list": ["a", "b"], "zset": {"a": "0.1"}}],
    "stream": _STREAM,
    "early aux": [{"k": "a"}],
    "wrong stream length": _STREAM,
}


def old_file(directory, name):
    path = directory / "dump.rdb"
    path.write_bytes(FILES[name])
    return path
