"""Decides whether bytes are worth compressing, and compresses them with the codec that the settings select.

One Compressor serves all databases. It exists from the moment at which either directive is first switched on.
"""

from typing import Final, final

from librt.vecs import vec
from mypy_extensions import i64

from gossamer.base.codec import Codec, NodeCompressor
from gossamer.base.intrinsics import address_of
from gossamer.datatypes.value import KIND_LAST_STRING, KIND_STRING_RAW
from gossamer.keyspace.compression.dictionaries import SAMPLES_MIN, Dictionaries
from gossamer.keyspace.compression.read_cache import ReadCache
from gossamer.keyspace.compression.waiting import WaitingPolicy
from gossamer.keyspace.lazyfree import LazyFree

MIN_BYTES: Final = 64
MAX_BYTES: Final = 1 << 20  # a value is compressed in one step, which must take only a few milliseconds
LARGE_STRING_BYTES: Final = 8 << 10  # decompressing this much takes ten times as long as a GETBIT
SAVED_SHARE: Final = 8  # a frame is kept if it saves at least 1/8
PROBES: Final = 64
RANDOM_MIN_DISTINCT: Final = 50  # 64 random bytes have about 57 different values, and base64 has 41


def looks_like_bitmap(data: bytes) -> bool:
    """Whether a large string seems to hold bits or numbers: a third of its bytes are rare in text, such as 0 and 255.

    The test depends only on the content, so a restart and a replica decide alike. It needs 256 probes to tell a
    bitmap from a pickle.
    """
    size: i64 = len(data)
    if size < LARGE_STRING_BYTES:
        return False
    rare: i64 = 0
    for i in range(i64(256)):
        byte: i64 = data[i * size // 256 + i % 8]  # the offset reaches every byte of aligned numbers
        rare += i64(byte >= 0xF0 or (byte < 32 and byte != 9 and byte != 10 and byte != 13))
    return 3 * rare >= 256


@final
class Compressor(NodeCompressor):
    def __init__(self, builtin: Codec) -> None:
        super().__init__(builtin)
        self.builtin: Codec = builtin  # for `list-compress-depth` alone
        self.is_on: bool = False  # `value-compression`
        self.includes_ends: bool = False  # the end nodes of a list are compressed when its writes pause
        self.is_loading: bool = False
        # For tests: compress every value at once, even if it grows, and train often.
        self.is_eager: bool = False
        self.dictionaries: Dictionaries | None = None
        self.wants_pass: bool = False  # stored values may gain from the current codec
        self.wants_trial: bool = False  # they may gain from a new dictionary
        self.has_skipped_frozen: bool = False  # a value stayed uncompressed because a snapshot was copying it
        self.trial_bytes: i64 = 0  # the size of the stored data at the last trial
        self.written_bytes: i64 = 0  # the stored size of what compress() got since the last trial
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

    def is_used_in_parts(self, kind: i64, data: bytes) -> bool:
        """Whether a value is a large string that was changed in place, or a bitmap. Those stay uncompressed."""
        if kind > KIND_LAST_STRING or len(data) < LARGE_STRING_BYTES or self.is_eager:
            return False
        return kind == KIND_STRING_RAW or looks_like_bitmap(data)

    def compress(self, data: bytes) -> bytes | None:
        if len(data) > MAX_BYTES or self.looks_random(data):
            return None
        frame = self.frame_of(data)
        self.written_bytes += len(data if frame is None else frame)
        return frame

    def frame_of(self, data: bytes) -> bytes | None:
        """compress() for a value that was compressed before."""
        size: i64 = len(data)
        frame = self.codec.compress(data)
        if frame is None:
            return None
        return frame if len(frame) <= size - size // SAVED_SHARE or self.is_eager else None

    def read_node(self, node: object, codec: Codec, frame: bytes, size: i64) -> bytes:
        data = self.cache.get(node, frame)
        if data is None:
            data = codec.decompress(frame, size)
            self.cache.offer(node, frame, address_of(frame) >> 4, data, False)
        return data

    def end_trial(self) -> bool:
        """Switch to the dictionary of a finished training if it is better, and return whether it is."""
        dictionaries = self.dictionaries
        if dictionaries is None or not dictionaries.end_trial(self.is_eager):
            return False
        self.codec = dictionaries.current
        self.wants_pass = True
        return True

    def wants_first_nodes(self, list_bytes: i64) -> bool:
        return self.is_on and self.is_loading and list_bytes > self.trial_bytes

    def train_on(self, nodes: list[bytes]) -> None:
        dictionaries = self.dictionaries
        assert dictionaries is not None
        if len(nodes) >= SAMPLES_MIN:
            dictionaries.samples = nodes
            dictionaries.start_training()
            dictionaries.await_training()
            self.end_trial()
            self.trial_bytes = 0  # this dictionary may not fit the other keys, so the next trial is due

    def start_over(self) -> None:
        """Compress nothing more with the dictionaries that exist. Each is freed with its last value."""
        self.codec = self.builtin
        self.trial_bytes = 0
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
