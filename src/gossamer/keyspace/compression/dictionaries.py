"""The zstd dictionaries of a server: when one is trained, which one is used, and when one is freed.

A trial collects samples of the next values, trains a dictionary on most of them in a background thread, and compares
it with the recent dictionaries on the last ones, which stand for the values to come. The best one becomes current if it
is clearly better. A trial follows when `gap_bytes` have been compressed since the last, and 16 times sooner if the
compression ratio has changed. The gap doubles with each trial without a result, and with each dictionary in use, so
data that keeps drifting does not collect dictionaries.

The schedule counts bytes instead of time, so it also holds while a file loads.
"""

from typing import Any, Final, final

from mypy_extensions import i64

from gossamer.base.codec import Codec
from gossamer.base.errors import ConfigError
from gossamer.base.extras import needs_extra
from gossamer.base.free_threading import import_with_lock
from gossamer.base.intrinsics import cut
from gossamer.base.processes import Background, BackgroundTask
from gossamer.keyspace.garbage import is_last_unshared

CONTENT_BYTES: Final = 64 << 10
DICTIONARY_BYTES: Final = 256 << 10  # with the library's tables and a context for decompressing
DICTIONARIES_MAX: Final = 64
FREE_DICTIONARIES: Final = 2
DATA_SHARE: Final = 64  # if the others take over 1/64 of the memory, a further one must be far better
COMPARED_MAX: Final = 3  # earlier dictionaries in a trial: data often returns to an earlier shape
SAMPLES_BYTES: Final = 768 << 10
SAMPLE_MAX_BYTES: Final = 8 << 10
OBSERVED_MAX_BYTES: Final = 64 << 10  # a longer value gains little from a dictionary
TESTED_SHARE: Final = 8  # one in this many samples is kept from the training, for the comparison
GAP_MIN_BYTES: Final = 4 << 20
GAP_MAX_BYTES: Final = 256 << 20
CHANGED_GAP_SHARE: Final = 16


def zstd_library() -> Any:
    """Raises ConfigError."""
    try:
        return import_with_lock("zstandard")
    except ImportError:
        raise ConfigError(f"value-compression {needs_extra('compression')}") from None


@final
class ZstdCodec(Codec):
    """zstd at level 1, with a dictionary unless `content` is empty. Frames have no magic number or checksum."""

    def __init__(self, library: Any, content: bytes) -> None:
        super().__init__()
        self.library: Any = library
        self.parameters: Any = library.ZstdCompressionParameters.from_level(
            1,
            window_log=17,
            hash_log=14,
            min_match=7,
            format=library.FORMAT_ZSTD1_MAGICLESS,
            write_content_size=1,
            write_checksum=0,
            write_dict_id=0,
        )
        self.dictionary: Any = None
        if content:
            self.dictionary = library.ZstdCompressionDict(content)
            self.dictionary.precompute_compress(compression_params=self.parameters)
        self.decompressing: Any = library.ZstdDecompressor(
            dict_data=self.dictionary, format=library.FORMAT_ZSTD1_MAGICLESS
        ).decompress
        self.compressing: Any = None  # its context grows to a megabyte, so only the current codec keeps it

    def compress(self, data: bytes) -> bytes:
        if self.compressing is None:
            self.compressing = self.library.ZstdCompressor(
                dict_data=self.dictionary, compression_params=self.parameters
            ).compress
        frame: bytes = self.compressing(data)
        return frame

    def decompress(self, frame: bytes, size: i64) -> bytes:
        data: bytes = self.decompressing(frame)
        return data

    def stored_bytes(self, samples: list[bytes]) -> i64:
        """How large these values would be."""
        total: i64 = 0
        for sample in samples:
            total += min(len(self.compress(sample)), len(sample))
        self.compressing = None
        return total


@final
class Training(BackgroundTask):
    """Trains a dictionary. The library releases the GIL meanwhile."""

    def __init__(self, library: Any, samples: list[bytes]) -> None:
        super().__init__()
        self.library: Any = library
        trained = len(samples) - len(samples) // TESTED_SHARE - 1
        self.samples: list[bytes] = samples[:trained]
        self.tested: list[bytes] = samples[trained:]
        self.content: bytes = b""  # stays empty if the samples yield no dictionary
        self.is_discarded: bool = False

    def run(self) -> None:
        try:
            # With `k` and `d` given, the library does not search for them, which would take 40 times as long.
            self.content = self.library.train_dictionary(
                CONTENT_BYTES, self.samples, k=700, d=8, f=17, level=1, split_point=1.0, steps=1
            ).as_bytes()
        except (self.library.ZstdError, MemoryError):
            self.content = b""
        if self.is_discarded:
            self.discard()

    def discard(self) -> None:
        """Drop all pieces of values, because the thread keeps its last task."""
        self.is_discarded = True
        self.samples = []
        self.tested = []
        self.content = b""


@final
class Dictionaries:
    """The codec for new values, and the trials that replace it."""

    def __init__(self, library: Any) -> None:
        self.library: Any = library
        self.untrained: ZstdCodec = ZstdCodec(library, b"")
        self.current: ZstdCodec = self.untrained
        self.trained: list[ZstdCodec] = []  # those in use, the most recently chosen one last
        self.training: Training | None = None
        self.samples: list[bytes] = []
        self.sampled_bytes: i64 = 0
        self.gap_bytes: i64 = GAP_MIN_BYTES
        self.left_bytes: i64 = 0  # until the next trial begins
        self.expected_percent: i64 = 0  # the size of frames beside their values, in the last trial
        self.window_bytes: i64 = 0  # the latest values, which show whether that still holds
        self.window_frame_bytes: i64 = 0
        self.data_bytes: i64 = 0  # the used memory, which the owner updates
        self.is_eager: bool = False  # for tests: train on few samples, often, and accept every dictionary

    def used_bytes(self) -> i64:
        return i64(len(self.trained)) * DICTIONARY_BYTES

    def observe(self, data: bytes, frame_bytes: i64, background: Background | None) -> None:
        """Count a value that was just compressed. Without a `background`, a training runs at once."""
        size: i64 = len(data)
        if size > OBSERVED_MAX_BYTES or self.training is not None:
            return
        if self.left_bytes > 0:
            self.left_bytes -= size
            self.window_bytes += size
            self.window_frame_bytes += min(frame_bytes, size)
            if self.window_bytes >= SAMPLES_BYTES:
                self.end_window()
            return
        sample = cut(data, 0, min(size, i64(SAMPLE_MAX_BYTES)))
        self.samples.append(sample)
        self.sampled_bytes += len(sample)
        if self.sampled_bytes >= (SAMPLE_MAX_BYTES if self.is_eager else SAMPLES_BYTES):
            self.train(background)

    def end_window(self) -> None:
        percent: i64 = 100 * self.window_frame_bytes // self.window_bytes
        self.window_bytes = self.window_frame_bytes = 0
        margin: i64 = self.expected_percent // 5 + 1
        has_changed: bool = not -margin <= percent - self.expected_percent <= margin
        if has_changed and self.gap_bytes - self.left_bytes >= self.gap_bytes // CHANGED_GAP_SHARE:
            self.left_bytes = 0

    def train(self, background: Background | None) -> None:
        training = Training(self.library, self.samples)
        self.training = training
        self.samples = []
        self.sampled_bytes = 0
        if background is None:
            training.perform()
            return
        try:
            background.submit(training)
        except RuntimeError:  # the system refuses a thread
            training.perform()

    def end_trial(self) -> bool:
        """Choose the codec if a training has finished. Returns whether it has changed."""
        training = self.training
        if training is None or not training.done:
            return False
        self.training = None
        others = [codec for codec in self.trained[-COMPARED_MAX - 1 :] if codec is not self.current]
        others.reverse()
        best = self.current
        best_bytes: i64 = best.stored_bytes(training.tested)
        for codec in others:
            size: i64 = codec.stored_bytes(training.tested)
            if size < best_bytes - best_bytes // 10:
                best, best_bytes = codec, size
        if training.content and len(self.trained) < DICTIONARIES_MAX:
            candidate = ZstdCodec(self.library, training.content)
            size = candidate.stored_bytes(training.tested)
            if size < best_bytes - self.least_gain(best_bytes) or self.is_eager:
                best, best_bytes = candidate, size
        self.expected_percent = 100 * best_bytes // i64(sum([len(sample) for sample in training.tested]))
        training.discard()
        self.window_bytes = self.window_frame_bytes = 0
        has_changed: bool = best is not self.current
        self.gap_bytes = min(2 * self.gap_bytes, i64(GAP_MAX_BYTES))
        if has_changed:
            self.current = best
            best.is_retired = False
            self.trained = [codec for codec in self.trained if codec is not best] + [best]
            self.gap_bytes = min(GAP_MIN_BYTES << len(self.trained) - 1, GAP_MAX_BYTES)
        self.left_bytes = i64(0) if self.is_eager else self.gap_bytes
        return has_changed

    def least_gain(self, stored_bytes: i64) -> i64:
        """What a new dictionary must save on values of this size, to be worth its memory."""
        if self.used_bytes() < FREE_DICTIONARIES * DICTIONARY_BYTES + self.data_bytes // DATA_SHARE:
            return stored_bytes // (8 if self.trained else 16)
        return stored_bytes * 2 // 5

    def free_unused(self) -> None:
        """Free the dictionaries to which no database, list or snapshot refers."""
        left = self.trained
        self.trained = []
        while left:
            if not is_last_unshared(left):
                self.trained.insert(0, left[-1])
            left.pop()

    def start_over(self) -> None:
        """Forget the samples, and compress without a dictionary until the next trial."""
        self.current.compressing = None
        self.current = self.untrained
        if self.training is not None:
            self.training.discard()
        self.training = None
        self.samples = []
        self.sampled_bytes = 0
        self.gap_bytes = GAP_MIN_BYTES
        self.left_bytes = 0
