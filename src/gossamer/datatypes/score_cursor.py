"""For geo searches: iterates over the members of a large sorted set that are near a circle, box or polygon.

It allocates nothing for the members that it skips. It reads the pages and chunks of score_index.py directly.
"""

from typing import final

from librt.strings import read_f64_le
from mypy_extensions import i64, mypyc_attr

from gossamer.base.intrinsics import detached, lent
from gossamer.datatypes.geo import Shape
from gossamer.datatypes.score_index import (
    BEFORE_SCORE,
    LONG_LENGTH,
    SHORT_HEAD,
    Page,
    ScoreIndex,
    entry_end,
    member_at,
)


@final
@mypyc_attr(acyclic=True)
class ScoreCursor:
    """Walks the entries of an index upwards from a score; the index must not change meanwhile."""

    def __init__(self, index: ScoreIndex, low: float) -> None:
        self.pages: list[Page] = index.pages
        self.number: i64 = 0  # index of the page
        self.at: i64 = -1  # index of the chunk in it
        self.chunk: bytes = b""
        self.entry: i64 = 0
        self.next_entry: i64 = 0
        self.score: float = 0.0  # score of the current entry
        if len(self.pages) > 0:
            self.seek(low)

    def seek(self, low: float) -> None:
        """Position the cursor before the first entry whose score is not below `low`."""
        first: i64 = 0
        last: i64 = len(self.pages)
        while last - first > 1:
            middle = (first + last) >> 1
            if read_f64_le(lent(self.pages[middle].chunks[0]), 0) < low:
                first = middle
            else:
                last = middle
        page = self.pages[first]
        self.number = first
        self.at = page.chunk_for_cut(BEFORE_SCORE, low, b"")
        self.chunk = detached(page.chunks[self.at])
        size: i64 = len(self.chunk)
        while self.next_entry < size and read_f64_le(self.chunk, self.next_entry) < low:
            self.next_entry = entry_end(self.chunk, self.next_entry)

    def next_near(self, shape: Shape, high: float) -> bool:
        """Go to the next entry with a score below `high` whose position may be in the shape; False where
        there is none.
        """
        while True:
            chunk = self.chunk
            size: i64 = len(chunk)
            position: i64 = self.next_entry
            while position < size:
                score: float = read_f64_le(chunk, position)
                if score >= high:
                    return False
                length: i64 = chunk[position + 8]
                end: i64 = position + SHORT_HEAD + length
                if length == LONG_LENGTH:
                    end = entry_end(chunk, position)
                if shape.is_near(score):
                    self.entry = position
                    self.next_entry = end
                    self.score = score
                    return True
                position = end
            if not self.enter_next_chunk():
                return False

    def enter_next_chunk(self) -> bool:
        """Move before the first entry of the next chunk; False if there is none."""
        self.next_entry = 0
        self.at += 1
        while self.number < len(self.pages):
            page = self.pages[self.number]
            if self.at < len(page.chunks):
                self.chunk = detached(page.chunks[self.at])
                return True
            self.number += 1
            self.at = 0
        self.chunk = b""
        return False

    def member(self) -> bytes:
        """The member of the current entry."""
        return member_at(self.chunk, self.entry)
