"""Decides whether bytes are worth compressing, and compresses them with the codec that the settings select.

One Compressor serves all databases. It exists from the moment at which either directive is first switched on.
"""

from typing import Final, final

from librt.vecs import vec
from mypy_extensions import i64

from gossamer.base.codec import Codec, NodeCompressor
from gossamer.base.intrinsics import address_of
from gossamer.base.processes import Background
from gossamer.keyspace.compression.dictionaries import Dictionaries
from gossamer.keyspace.compression.read_cache import ReadCache
from gossamer.keyspace.compression.waiting import WaitingPolicy
from gossamer.keyspace.lazyfree import LazyFree

MIN_BYTES: Final = 64
MAX_BYTES: Final = 1 << 20  # a value is compressed in one step, which must take only a few milliseconds
SAVED_SHARE: Final = 8  # a frame is kept if it saves at least 1/8
PROBES: Final = 64
RANDOM_MIN_DISTINCT: Final = 50  # 64 random bytes have about 57 different values, and base64 has 41


@final
class Compressor(NodeCompressor):
    def __init__(self, builtin: Codec, background: Background | None) -> None:
        super().__init__(builtin)
        self.builtin: Codec = builtin  # for `list-compress-depth` alone
        self.background: Background | None = background
        self.is_on: bool = False  # `value-compression`
        self.includes_ends: bool = False  # the end nodes of a list are compressed when its writes pause
        self.is_eager: bool = False  # for tests: compress every value at once, even if it grows
        self.dictionaries: Dictionaries | None = None
        self.wants_pass: bool = False  # stored values may gain from the current codec
        self.cache: ReadCache = ReadCache()
        self.waiting: WaitingPolicy = WaitingPolicy()
        self.probed: vec[i64] = vec[i64]([0] * 256)  # for each byte value, the last probe that found it
        self.probes: i64 = 0

    def used_bytes(self) -> i64:
        """What counts towards `maxmemory`."""
        dictionaries = self.dictionaries
        return self.waiting.tables_bytes + (i64(0) if dictionaries is None else dictionaries.used_bytes())

    def looks_random(self, data: bytes) -> bool:
        """Whether the data seems to be compressed or encrypted already. That takes 1/30 of the time of an attempt."""
        size: i64 = len(data)
        if size < PROBES or self.is_eager:
            return False
        self.probes += 1
        probe: i64 = self.probes
        probed = self.probed
        distinct: i64 = 0
        for i in range(i64(PROBES)):
            byte: i64 = data[i * size // PROBES]
            distinct += i64(probed[byte] != probe)
            probed[byte] = probe
        return distinct >= RANDOM_MIN_DISTINCT

    def compress(self, data: bytes) -> bytes | None:
        return self.frame_of(data, True)

    def frame_of(self, data: bytes, is_sample: bool) -> bytes | None:
        """compress(). Only with `is_sample` may the data go into a dictionary."""
        size: i64 = len(data)
        if size > MAX_BYTES or self.looks_random(data):
            return None
        self.end_trial()
        frame = self.codec.compress(data)
        if frame is None:
            return None
        if is_sample and self.is_on and self.dictionaries is not None:
            self.dictionaries.observe(data, len(frame), self.background)
        return frame if len(frame) <= size - size // SAVED_SHARE or self.is_eager else None

    def read_node(self, node: object, codec: Codec, frame: bytes, size: i64) -> bytes:
        data = self.cache.get(node, frame)
        if data is None:
            data = codec.decompress(frame, size)
            self.cache.offer(node, frame, address_of(frame) >> 4, data)
        return data

    def is_training(self) -> bool:
        return self.dictionaries is not None and self.dictionaries.training is not None

    def end_trial(self) -> None:
        """Switch to the dictionary that a finished trial has chosen."""
        dictionaries = self.dictionaries
        if dictionaries is not None and dictionaries.end_trial():
            self.codec = dictionaries.current
            self.wants_pass = True

    def await_training(self) -> None:
        dictionaries = self.dictionaries
        if dictionaries is not None and dictionaries.training is not None and self.background is not None:
            self.background.wait_for(dictionaries.training)
        self.end_trial()

    def start_over(self) -> None:
        """Compress nothing more with the dictionaries that exist. Each is freed with its last value."""
        self.codec = self.builtin
        dictionaries = self.dictionaries
        if dictionaries is not None:
            dictionaries.start_over()
            if self.is_on:
                self.codec = dictionaries.current

    def forget_values(self, lazyfree: LazyFree) -> None:
        """Every database was emptied: drop all that was made from their values."""
        self.start_over()
        if self.dictionaries is not None:
            self.dictionaries.trained = []
        if not self.cache.is_empty():
            lazyfree.free_later(self.cache)
            self.cache = ReadCache()
