"""LZF: what is compressed comes back, and the compressor's choices do not change."""

import hashlib
import random
from collections.abc import Iterator

from gossamer.rdb.compression.lzf import Compressor, decompress


def samples() -> Iterator[bytes]:
    """Literal runs, matches and distances on both sides of each limit of the format."""
    noise = random.Random(1).randbytes(9000)
    for literals in (1, 2, 3, 30, 31, 32, 33, 64, 65):
        for repeated in (*range(3, 24), 263, 264, 265, 266, 267):
            for tail in (0, 1, 2, 3, 31, 32, 33, 34):
                yield (noise[:literals] * 300)[: literals + repeated] + noise[100 : 100 + tail]
    for distance in (8191, 8192, 8193):
        yield b"-" + noise[:40] + bytes(distance - 40) + noise[:40]


def test_compressed_bytes_are_restored_and_stay_those_of_earlier_releases() -> None:
    compressor = Compressor()
    digest = hashlib.sha256()
    for data in samples():
        compressed = compressor.compress(data, 0, len(data))
        digest.update(compressed or b"none")
        if compressed is not None:
            assert len(compressed) <= len(data) - 4
            assert decompress(compressed, len(data)) == data
    assert digest.hexdigest()[:32] == "da1115ad57385ecb2102b24dd544301b"


def test_a_range_is_compressed_like_a_copy_of_it() -> None:
    compressor = Compressor()
    for data in list(samples())[::7]:
        within = compressor.compress(data * 3, len(data), 2 * len(data))
        assert within == compressor.compress(data, 0, len(data))
