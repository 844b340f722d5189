"""Finds the indexes that cover a key, with one look-up for each distinct length of prefix."""

from typing import final

from gossamer.modules.search.indexing.index import Index


def _disjoint(prefixes: list[bytes]) -> list[bytes]:
    """Leave out the prefixes that begin with another one, so that a key matches at most one."""
    kept: list[bytes] = []
    for prefix in sorted(prefixes):
        if not kept or not prefix.startswith(kept[-1]):
            kept.append(prefix)
    return kept


@final
class PrefixTable:
    def __init__(self) -> None:
        self.by_length: dict[int, dict[bytes, list[Index]]] = {}

    def add(self, index: Index) -> None:
        for prefix in _disjoint(index.schema.prefixes):
            self.by_length.setdefault(len(prefix), {}).setdefault(prefix, []).append(index)

    def remove(self, index: Index) -> None:
        for prefix in _disjoint(index.schema.prefixes):
            table = self.by_length[len(prefix)]
            table[prefix].remove(index)
            if not table[prefix]:
                del table[prefix]
            if not table:
                del self.by_length[len(prefix)]

    def covering(self, key: bytes) -> list[Index]:
        found: list[Index] = []
        for length, table in self.by_length.items():
            indexes = table.get(key[:length])
            if indexes is not None:
                found.extend(indexes)
        return found
