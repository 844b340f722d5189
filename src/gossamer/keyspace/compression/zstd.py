"""Every call of the library zstandard for values: its parameters, the training, and the proof that it works."""

from typing import Any, Final, final

from mypy_extensions import i64

from gossamer.base.codec import Codec
from gossamer.base.errors import ConfigError
from gossamer.base.extras import EXTRAS, install_command, needs_extra
from gossamer.base.free_threading import import_with_lock

CONTENT_BYTES: Final = 112 << 10


@final
class ZstdCodec(Codec):
    """zstd at level 1, with a dictionary unless `content` is empty. Frames have no magic number or checksum."""

    def __init__(self, library: Any, content: bytes) -> None:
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


def train(library: Any, samples: list[bytes]) -> bytes:
    """The content of a dictionary. The library releases the GIL meanwhile, and may raise its ZstdError.

    With `k` and `d` given, it does not search for them, which would take 40 times as long. A shorter `k` often cuts the
    common part of a message in two, and then two samples of the same values give results that differ by a tenth.
    """
    trained = library.train_dictionary(
        CONTENT_BYTES, samples, k=2000, d=8, f=17, level=1, split_point=1.0, steps=1
    )
    content: bytes = trained.as_bytes()
    return content


def working_library() -> Any:
    """The library, after a round trip without and with a dictionary. Raises ConfigError.

    The server imports whichever version is installed, and 0.23 writes frames that it cannot read.
    """
    try:
        library = import_with_lock("zstandard")
    except ImportError:
        raise ConfigError(f"value-compression {needs_extra('compression')}") from None
    fault = round_trip_fault(library)
    if fault:
        raise ConfigError(
            f"value-compression would lose data with zstandard {getattr(library, '__version__', '')}, which fails to "
            f"compress and decompress a test value ({fault}). Run {install_command(EXTRAS['compression'])}, "
            "and restart the server"
        )
    return library


def round_trip_fault(library: Any) -> str:
    """What goes wrong; empty if nothing does."""
    samples = [b'{"id":%d,"status":"paid","carrier":"standard post"}' % number * 8 for number in range(32)]
    try:
        for content in [b"", train(library, samples)]:
            codec = ZstdCodec(library, content)
            for value in [samples[0], b"".join(samples) * 16]:  # the second is longer than the window
                if codec.decompress(codec.compress(value), len(value)) != value:
                    return "it returns other bytes"
    except Exception as error:  # an old version may also lack a class or an argument
        return f"{type(error).__name__}: {error}"
    return ""
