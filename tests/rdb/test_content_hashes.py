"""Digests are equal for equal content in every encoding, and differ for any other content."""

import itertools
import struct

import pytest

from gossamer.base.errors import CorruptError
from gossamer.base.limits import Limits
from gossamer.ops.data import digest_table
from gossamer.ops.data.dataset import DataError
from gossamer.ops.data.digest import Digest, digest_of
from gossamer.ops.data.digest_table import DigestTable
from gossamer.ops.data.key_reader import make_entry
from gossamer.rdb.input import Input
from gossamer.rdb.values import Decoder
from rdb import old_files
from rdb.content import value_content
from rdb.newer_files import LATER_MS, file, key, number, packed, roaring, text
from support.tools.data_path import succeeds

TIME = struct.pack("<q", LATER_MS)


def ziplist(*elements):
    return old_files.ziplist(*map(old_files.text, elements))


def plain(count, *elements):
    return number(count) + text(*elements)


def lists(*elements):
    return {
        1: plain(len(elements), *elements),
        10: ziplist(*elements),
        14: b"\x02" + ziplist(*elements[:1]) + ziplist(*elements[1:]),
        18: b"\x02\x01" + text(elements[0]) + b"\x02" + packed(*elements[1:]),
    }


def sets(*members):
    forms = {2: plain(len(members), *members), 20: packed(*members)}
    if all(member.isdigit() and member[:1] != b"0" for member in members):
        forms[11] = text(struct.pack(f"<II{len(members)}h", 2, len(members), *sorted(map(int, members))))
    return forms


def hashes(*flat):
    pairs = list(zip(flat[::2], flat[1::2], strict=True))
    count = number(len(pairs))
    zipmap = b"".join(b"%c%b%c\0%b" % (len(name), name, len(value), value) for name, value in pairs)
    return {
        4: count + text(*flat),
        9: text(count + zipmap + b"\xff"),
        13: ziplist(*flat),
        16: packed(*flat),
        22: count + b"".join(text(*pair) + struct.pack("<q", -1) for pair in pairs),
        24: TIME + count + b"".join(b"\0" + text(*pair) for pair in pairs),
        25: TIME + packed(*(each for pair in pairs for each in (*pair, b"0"))),
    }


def timed_hashes(name, value, time_ms):
    return {
        22: b"\x01" + text(name, value) + struct.pack("<q", time_ms),
        24: struct.pack("<q", time_ms) + b"\x01\x01" + text(name, value),
        25: struct.pack("<q", time_ms) + packed(name, value, b"%d" % time_ms),
    }


def timed_sets(member, time_ms):
    time = struct.pack("<q", time_ms)
    return {34: time + packed(member, b"%d" % time_ms), 35: time + b"\x01\x01" + text(member)}


def zsets(*pairs):
    flat = [each for member, score in pairs for each in (member, b"%.17g" % score)]
    count = number(len(pairs))
    return {
        3: count + b"".join(text(member) + old_files.text(b"%r" % score) for member, score in pairs),
        5: count + b"".join(text(member) + struct.pack("<d", score) for member, score in pairs),
        12: ziplist(*flat),
        17: packed(*flat),
    }


def bitmaps(bit):
    string = (1 << (15 - bit)).to_bytes(2, "big")
    return {0: text(string), 33: number(2) + text(roaring((0, 1, struct.pack("<H", bit))))}


def stream(group=b"g", consumer=b"c", deliveries=1):
    pending = struct.pack(">QQ", 5, 0)
    groups = b"\x01" + text(group) + b"\x05\x00\x01" + pending + TIME + number(deliveries)
    head = old_files.stream(1)[len(b"\x0f\x06stream") : -1]
    return {15: head + groups + b"\x01" + text(consumer) + TIME + b"\x01" + pending}


def path_hash(path, *flat):
    return {279: b"\x01" + text(path) + plain(len(flat) // 2, *flat)}


# Each item is one content, in all its encodings and orders. No two are equal.
CONTENTS = [
    *([{0: text(each)}] for each in (b"", b"\0", b"a", b"ab", b"ba", b"07", b"HYLL" + bytes(20))),
    [{0: text(b"7")}, {0: b"\x017"}],
    [{0: text(b"z" * 30)}, {0: b"\xc3\x05\x1e\x00z\xe0\x14\x00"}],
    [bitmaps(3)],
    [bitmaps(4)],
    *([lists(*each)] for each in itertools.permutations((b"a", b"b", b"7"))),
    *([lists(*each)] for each in ((b"", b""), (b"", b"", b""), (b"a", b""), (b"", b"a"), (b"ab", b"7"))),
    *([lists(*each)] for each in ((b"a", b"b7"), (b"a", b"b"), (b"a", b"a", b"b", b"b"), (b"a", b"b") * 2)),
    [sets(*each) for each in itertools.permutations((b"1", b"2", b"300"))],
    *([sets(*each)] for each in ((b"",), (b"a",), (b"a", b""), (b"a", b"b"), (b"1", b"4"), (b"2", b"3"))),
    [hashes(b"a", b"1", b"b", b"2"), hashes(b"b", b"2", b"a", b"1")],
    *([hashes(*each)] for each in ((b"a", b"2", b"b", b"1"), (b"a", b"b"), (b"b", b"a"), (b"ab", b""))),
    *([hashes(*each)] for each in ((b"", b"ab"), (b"", b""), (b"a", b"a"), (b"b", b"b"))),
    *([timed_hashes(b"a", each, LATER_MS + late)] for each in (b"b", b"c") for late in (0, 1)),
    *([timed_sets(each, LATER_MS + late)] for each in (b"a", b"b") for late in (0, 1)),
    [zsets((b"a", 0.1), (b"b", 2.0)), zsets((b"b", 2.0), (b"a", 0.1))],
    [zsets((b"a", 2.0), (b"b", 0.1))],
    [zsets((b"a", 0.0)), zsets((b"a", -0.0))],
    *([zsets((b"a", each))] for each in (1.0, -1.0, 1.0000000000000002, 5e-324, 1e308)),
    *([stream(*each)] for each in ((b"g", b"c"), (b"c", b"g"), (b"g", b"d"), (b"g", b"c", 2))),
    *([path_hash(*each)] for each in ((b"p", b"a", b"b"), (b"p", b"b", b"a"), (b"a", b"p", b"b"))),
]  # fmt: skip
VALUES = [
    (content, value_type, value)
    for content, orders in enumerate(CONTENTS)
    for forms in orders
    for value_type, value in forms.items()
]


def mismatches(source, target, shifts_ms=(0,), tolerance_ms=0, exempt=()):
    ours, theirs, names = DigestTable(), DigestTable(), DigestTable()
    try:
        ours.add(source, 0)
        theirs.add(target, 0)
        for db_index, name in exempt:
            names.partitioner.add_names(db_index, [name])
        joins = ours.joins(theirs, names)
        found = [each for join in joins for each in join.mismatches([0], [*shifts_ms], tolerance_ms)]
        return {(db_index, name): digests for db_index, name, *digests, _, _ in found}
    finally:
        ours.close()
        theirs.close()
        names.close()


def test_values_match_exactly_if_their_content_is_equal():
    digests = [digest_of(make_entry((0, b""), *value)) for _, *value in VALUES]
    for (one, ours), (other, theirs) in itertools.combinations(zip(VALUES, digests, strict=True), 2):
        assert (ours == theirs) == (one[0] == other[0]), (one, other)
    pairs = [(one, other) for one, other in itertools.combinations(VALUES, 2) if other[0] - one[0] < 3]
    sides = [[make_entry((0, b"%d" % i), *pair[side][1:]) for i, pair in enumerate(pairs)] for side in (0, 1)]
    found = mismatches(*sides)
    assert set(found) == {(0, b"%d" % i) for i, (one, other) in enumerate(pairs) if one[0] != other[0]}
    for (_, name), stored in found.items():
        assert [Digest(*each) for each in stored] == [digest_of(side[int(name)]) for side in sides]


def loaded(value_type, value):
    """The content as the server's own decoder sees it; None if that refuses the value."""
    try:
        source = Input(value)
        decoded = Decoder(Limits(), value_type in (22, 279)).read(source, value_type)
    except CorruptError:
        return None
    if not source.at_end() or (not isinstance(decoded, bytes) and decoded.needs_deletion()):
        return None
    if value_type in (34, 35, 279):
        return (
            decoded.paths
            if value_type == 279
            else {each: decoded.expire_time(each) for each in decoded.members()}
        )
    if value_type == 33:
        return decoded if isinstance(decoded, bytes) else (decoded.size_bytes, list(decoded.chunks()))
    try:
        return value_content(decoded), dict(decoded.expiring_fields()) if value_type in (22, 24, 25) else None
    except UnicodeDecodeError:
        return "a group or consumer with another name"


@pytest.mark.parametrize("value_type", sorted({value_type for _, value_type, _ in VALUES}))
def test_every_single_bit_that_changes_the_content_is_found(value_type):
    values = sorted((value for _, each, value in VALUES if each == value_type), key=len)
    source, target = [], []
    for value in {values[0], values[-1]}:
        original = loaded(value_type, value)
        for bit in range(8 * len(value)):
            flipped = (int.from_bytes(value, "big") ^ 1 << bit).to_bytes(len(value), "big")
            if loaded(value_type, flipped) not in (None, original) and not is_refused(value_type, flipped):
                name = (0, b"%d %b" % (bit, value))
                source.append(make_entry(name, value_type, value))
                target.append(make_entry(name, value_type, flipped))
    assert len(source) > 5
    assert len(mismatches(source, target)) == len(source)


def is_refused(value_type, value):
    try:
        digest_of(make_entry((0, b""), value_type, value))
    except DataError:
        return True
    return False


def test_a_damaged_value_is_an_error_that_names_its_key():
    with pytest.raises(DataError, match="cannot decode key broken"):
        mismatches([make_entry((0, b"broken"), 16, text(b"no listpack"))], [])


@pytest.mark.parametrize(
    ("ours", "theirs", "shift_ms", "tolerance_ms", "is_equal"),
    [
        (5000, 5000, 9000, 0, True),
        (5000, 14100, 9000, 100, True),
        (5000, 14101, 9000, 100, False),
        (5000, 13899, 9000, 100, False),
        (-1, 0, 0, 100, False),
        (5000, -1, 0, -1, True),
        (0, 2**63 - 1, 9000, 100, False),
    ],
)
def test_expiry_times_match_within_the_tolerance_after_the_shift(
    ours, theirs, shift_ms, tolerance_ms, is_equal
):
    source, target = ([make_entry((0, b"k"), 0, text(b"v"), time)] for time in (ours, theirs))
    assert (not mismatches(source, target, [shift_ms], tolerance_ms)) == is_equal


def test_partitions_that_are_too_large_are_split_without_losing_a_key(monkeypatch):
    monkeypatch.setattr(digest_table, "JOIN_BYTES", 600)
    names = [(db_index, b"%d" % i) for db_index in (0, 70000) for i in range(1200)]
    source = [make_entry(name, 0, text(name[1])) for name in names]
    target = [*source[:1:-1], make_entry(names[1], 0, text(b"other")), make_entry((1, b"0"), 0, text(b"0"))]
    found = mismatches(source, [*target, source[7]])
    assert {name: [each is not None for each in digests] for name, digests in found.items()} == {
        names[0]: [True, False],
        names[1]: [True, True],
        (1, b"0"): [False, True],
        names[7]: [False, True],  # a second copy matches nothing
    }


@pytest.mark.parametrize("join_bytes", [200, 1 << 20])
def test_only_the_exempt_keys_are_left_out(join_bytes, monkeypatch):
    monkeypatch.setattr(digest_table, "JOIN_BYTES", join_bytes)
    names = [(db_index, b"%d" % i) for db_index in (0, 70000) for i in range(300)]
    source = [make_entry(name, 0, text(b"old")) for name in names[:-50]]
    target = [make_entry(name, 0, text(b"new")) for name in names[50:]]
    exempt = [*names[::7], (1, b"1"), (0, b"absent"), *[names[3]] * 1000]
    assert set(mismatches(source, target, exempt=exempt)) == set(names) - set(exempt)


def test_rdb_diff_ignores_how_a_score_is_written_and_sees_pending_entries(tmp_path):
    files = {
        "old": (key(17, b"zset", packed(b"a", b"0.10000000000000001")), key(15, b"x", stream()[15])),
        "new": (key(17, b"zset", packed(b"a", b"0.1")), key(15, b"x", stream(consumer=b"d")[15])),
    }
    for name, records in files.items():
        (tmp_path / name).write_bytes(file(10, *records))
    lines = succeeds("rdb", "diff", "--csv", tmp_path / "old", tmp_path / "new").splitlines()
    assert [line.split(",")[:4] for line in lines[1:]] == [["changed", "0", "stream", "x"]]


def test_rdb_diff_counts_a_key_in_two_files_of_a_side_once(tmp_path):
    for name in ("a.rdb", "b.rdb"):
        (tmp_path / name).write_bytes(file(10, key(15, b"x", stream()[15])))
    assert "1 after\n0 added, 0 removed, 0 changed" in succeeds("rdb", "diff", tmp_path, tmp_path)
