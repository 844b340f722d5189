"""The zstd dictionary of a server, and the trials that replace it.

One dictionary serves all databases. A trial trains another on a sample of the stored values (sampling.py), in a
background thread, and compares the two on further samples. If the new one wins, a pass converts every value, and the
old one is freed. So the memory depends on what is stored, and not on the order in which it was written or loaded.
"""

from typing import Any, Final, final

from mypy_extensions import i64

from gossamer.base.event_log import EventLog
from gossamer.base.processes import Background, BackgroundTask
from gossamer.keyspace.compression.zstd import ZstdCodec, train
from gossamer.keyspace.garbage import is_last_unshared

DICTIONARY_BYTES: Final = 320 << 10  # with the library's tables and a context for decompressing
DICTIONARIES_MAX: Final = 128  # a load, or a snapshot, keeps the earlier ones in use; an entry can name 256
SAMPLES_MIN: Final = 16  # the library refuses to train on a few
TESTED_SHARE: Final = 4  # one in this many samples is kept from the training, for the comparison
# A new dictionary must save 1/32. Two that are trained on the same values differ by less.
GAIN_SHARE: Final = 32


@final
class Training(BackgroundTask):
    def __init__(self, library: Any, samples: list[bytes]) -> None:
        super().__init__()
        self.library: Any = library
        self.tested: list[bytes] = samples[: len(samples) // TESTED_SHARE]
        self.samples: list[bytes] = samples[len(self.tested) :]
        self.content: bytes = b""
        self.failure: str = ""
        self.is_discarded: bool = False

    def run(self) -> None:
        try:
            self.content = train(self.library, self.samples)
        except (self.library.ZstdError, MemoryError) as error:
            self.failure = f"{type(error).__name__}: {error}"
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
    """The codec for new values. Without a `background`, a training runs at once."""

    def __init__(self, library: Any, background: Background | None, log: EventLog) -> None:
        self.library: Any = library
        self.background: Background | None = background
        self.log: EventLog = log
        self.untrained: ZstdCodec = ZstdCodec(library, b"")
        self.current: ZstdCodec = self.untrained
        self.trained: list[ZstdCodec] = []  # those in use
        self.samples: list[bytes] = []  # for the next training
        self.training: Training | None = None
        self.gain_share: i64 = GAIN_SHARE  # for the running trial
        self.is_failing: bool = False  # the last training has failed

    def used_bytes(self) -> i64:
        return i64(len(self.trained)) * DICTIONARY_BYTES

    def start_training(self) -> None:
        if self.training is not None:
            self.training.discard()
        training = Training(self.library, self.samples)
        self.training = training
        self.samples = []
        if self.background is None:
            training.perform()
            return
        try:
            self.background.submit(training)
        except RuntimeError:  # the system refuses a thread
            training.perform()

    def await_training(self) -> None:
        if self.training is not None and self.background is not None:
            self.background.wait_for(self.training)

    def end_trial(self, accepts_any: bool) -> bool:
        """Choose the codec if a training has finished. Returns whether it has changed."""
        training = self.training
        if training is None or not training.done:
            return False
        self.training = None
        if training.failure and not self.is_failing:
            self.log.warning(
                f"Cannot train a dictionary for value-compression ({training.failure}). Values are still compressed, "
                "but may take more memory. Further failures are not logged until a training succeeds."
            )
        self.is_failing = training.failure != ""
        content = training.content
        tested = training.tested
        training.discard()
        if not content or len(self.trained) >= DICTIONARIES_MAX:
            return False
        candidate = ZstdCodec(self.library, content)
        current_bytes: i64 = self.current.stored_bytes(tested)
        if (
            candidate.stored_bytes(tested) >= current_bytes - current_bytes // self.gain_share
            and not accepts_any
        ):
            return False
        self.current = candidate
        self.trained.append(candidate)
        return True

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
