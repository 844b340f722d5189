"""Batches of entries become the same requests as single entries do, and their names are told apart."""

import io
import random
from pathlib import Path

import pytest

from gossamer import Server
from gossamer.ops.common.read_commands import requests_in
from gossamer.ops.data.dataset import KeyTally
from gossamer.ops.data.key_reader import entry_of_payload, make_entry
from gossamer.ops.data.writer import KeyWriter, encoded_for
from gossamer.rdb.analysis.key_fingerprints import KeyFingerprints
from gossamer.rdb.crc64 import with_footer
from gossamer.rdb.payload import dump
from gossamer.rdb.transfer.entries import EntryReader
from gossamer.rdb.transfer.entry_batches import batches_of
from gossamer.rdb.transfer.entry_times import ends_ms, has_expired, shifted, with_fields_expiring
from gossamer.rdb.transfer.write_requests import LARGE_BYTES, RequestEncoder, crc_table, payload_checksum
from gossamer.rdb.types.foreign import LOST_FIELD_EXPIRY
from gossamer.resp.pipelines import requests_bytes

FILES = sorted((Path(__file__).resolve().parents[1] / "data" / "rdb").glob("*.rdb"))
NOW_MS = 1_800_000_000_000
LATER_MS = 4_000_000_000_000


def entries_in(path):
    reader = EntryReader(io.BytesIO(path.read_bytes()).read)
    return [entry for batch in iter(lambda: reader.batch(1 << 20), []) for entry in batch]


def string(value, expire_at_ms=-1, key=b"k"):
    return entry_of_payload((0, key), dump(value, 9), expire_at_ms)


def expiring_hash(*times_ms):
    with Server(compat="redis:8.8") as server:
        client = server.client()
        for number, time_ms in enumerate(times_ms):
            client.hset("h", number, "v")
            if time_ms:
                client.execute_command("HPEXPIREAT", "h", time_ms, "FIELDS", 1, number)
        return entry_of_payload((0, b"h"), client.dump("h"))


@pytest.mark.parametrize("replaces", [False, True])
def test_every_type_gets_the_restore_command_of_a_single_key(replaces):
    entries = [each for path in FILES for each in entries_in(path)]
    assert len({entry.value_type for entry in entries}) > 10
    for number, entry in enumerate(entries):
        entry.expire_at_ms = (-1, LATER_MS, 2**63 - 1)[number % 3]
        entry.idle_seconds, entry.frequency = ((-1, -1), (70, -1), (-1, 5), (-1, -1))[number % 4]
    encoder = RequestEncoder(replaces)
    encoder.uses_set = False
    batch = encoder.encode(entries, 0)
    assert len(batch.entries) > 0.9 * len(entries) and len(batch.entries) + len(batch.left) == len(entries)
    writer = KeyWriter(None, KeyTally(), replaces)
    assert batch.data == requests_bytes([writer.restore_command(entry) for entry in batch.entries])


@pytest.mark.parametrize(
    "value",
    [b"", b"7", b"-300", b"2147483647", b"007", b"ab" * 200, random.Random(1).randbytes(70_000)],
    ids=len,
)
def test_a_string_goes_by_set(value):
    assert list(requests_in(RequestEncoder(True).encode([string(value)], NOW_MS).data)) == [
        [b"SET", b"k", value]
    ]
    data = RequestEncoder(False).encode([string(value, LATER_MS)], NOW_MS).data
    assert list(requests_in(data)) == [[b"SET", b"k", value, b"NX", b"PXAT", b"%d" % LATER_MS]]


def test_strings_that_set_cannot_carry_go_by_restore_or_are_left():
    idle, damaged = string(b"v"), make_entry((0, b"k"), 0, b"\xc3\x02\x20\xe0\x00")
    idle.idle_seconds = 9
    large, expired = string(random.Random(1).randbytes(LARGE_BYTES)), string(b"v", NOW_MS)
    batch = RequestEncoder(True).encode([idle, string(bytes(5000)), large, damaged, expired], NOW_MS)
    assert [request[0] for request in requests_in(batch.data)] == [b"RESTORE"] * 3
    assert (batch.left, batch.expired) == ([large], 1)


def test_a_conversion_in_a_batch_equals_that_of_a_single_key():
    entry, encoder = expiring_hash(LATER_MS, 0), RequestEncoder(False)
    encoder.rejected_versions.add(12)
    for rejected, version, lost in (
        (12, 80, {}),
        (80, 11, {entry: LOST_FIELD_EXPIRY}),
        (10, 9, {entry: LOST_FIELD_EXPIRY}),
    ):
        encoder.rejected_versions.add(rejected)
        batch = encoder.encode([entry], NOW_MS)
        [request] = requests_in(batch.data)
        assert request[3] == encoded_for(entry, version).entry.payload() and batch.lost == lost
    assert encoder.encode([entry], LATER_MS).left == [entry]  # no loss: the field has expired


def test_the_short_checksum_equals_the_librarys():
    for size in (*range(20), 1023):
        value = random.Random(size).randbytes(size)
        checksum = payload_checksum(crc_table(), 200, value, 80)
        assert checksum.to_bytes(8, "little", signed=True) == with_footer(b"\xc8" + value, 80)[-8:]


def test_a_hash_ends_with_its_last_field_unless_one_is_persistent():
    entry, lasting = expiring_hash(LATER_MS, LATER_MS + 9), expiring_hash(LATER_MS, 0)
    assert (ends_ms(entry), ends_ms(lasting)) == (LATER_MS + 9, -1)
    assert [has_expired(entry, LATER_MS + n) for n in (-1, 8, 9)] == [False, False, True]
    assert with_fields_expiring([entry, lasting], LATER_MS, LATER_MS + 9) == [entry]
    entry.expire_at_ms = NOW_MS
    assert ends_ms(entry) == NOW_MS


def test_a_shift_stops_at_the_largest_time_and_drops_expired_keys():
    kept = shifted([string(b"v", time_ms) for time_ms in (-1, 90, 91, 2**63 - 5)], 10, 100)
    assert [entry.expire_at_ms for entry in kept] == [-1, 101, 2**63 - 1]


def test_a_batch_has_one_database_and_ends_at_a_limit():
    entries = [
        make_entry((db_index, b"k"), 0, bytes(size)) for db_index, size in [(0, 1)] * 4 + [(1, 99), (1, 1)]
    ]
    assert list(map(len, batches_of(entries, 3, 100))) == [3, 1, 1, 1]


@pytest.mark.slow
def test_duplicates_are_found_in_stored_pages_and_after_the_filter_has_grown():
    pages = {}
    names = KeyFingerprints(
        lambda bucket, page: pages.setdefault(bucket, []).append(page), lambda bucket: pages.get(bucket, ())
    )
    crowded = [key for n in range(1_500_000) if hash(b"0 " + (key := b"c%d" % n)) >> 13 & 4095 == 7]
    keys = [b"", *crowded, *(b"%d" % n for n in range(50_000))]
    assert names.unseen_keys(0, keys) == keys and pages
    assert names.unseen_keys(0, [b"new", *keys[:2000], b"new"]) == [b"new"]
    assert names.unseen_keys(1, keys[:100]) == keys[:100]
