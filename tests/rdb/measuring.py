"""The estimated sizes of the keys of a snapshot."""

from gossamer.base.limits import Limits
from gossamer.rdb.analysis.measure import ENCODINGS, KINDS, KeyStats, KeyStatsVisitor, Measurer
from gossamer.rdb.input import Input
from gossamer.rdb.reader import KeyAttributes, Reader, Visitor


class Sizes(KeyStatsVisitor):
    def __init__(self) -> None:
        self.keys: dict[bytes, tuple[str, str, int, int, int]] = {}
        self.total = 0

    def on_key_stats(self, key: bytes, stats: KeyStats, attributes: KeyAttributes) -> None:
        self.keys[key] = (
            KINDS[stats.kind].decode(),
            ENCODINGS[stats.encoding].decode(),
            stats.elements,
            stats.largest,
            stats.memory_bytes,
        )
        self.total += stats.memory_bytes + stats.unseen_bytes


def measure(data: bytes, visitor: KeyStatsVisitor, for_valkey: bool, in_detail: bool = True) -> None:
    measurer = Measurer(visitor, for_valkey, in_detail)
    measurer.is_valkey_file = data.startswith(b"VALKEY")
    Reader(Input(data), Visitor(), Limits(), True, measurer).read_all()


def measured(data: bytes, for_valkey: bool = False, in_detail: bool = True) -> Sizes:
    sizes = Sizes()
    measure(data, sizes, for_valkey, in_detail)
    return sizes
