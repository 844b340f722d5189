"""The words of an index in sorted order, for prefix, wildcard and fuzzy terms."""

from bisect import bisect_left, bisect_right, insort
from typing import Final, final

from librt.vecs import vec
from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.base.intrinsics import cut
from gossamer.modules.search.text.tokenizer import characters

_CHUNK_WORDS: Final = 512
MAX_FUZZY_CHARACTERS: Final = 256
STEPS_PER_MS: Final = 200_000
MAX_TIMEOUT_MS: Final = 10_000


@final
class Budget:
    """Enforces a query's TIMEOUT by counting steps instead of time, so that the server's load does not matter.

    A step is the work of reading one entry of a term's document list.
    """

    def __init__(self, timeout_ms: i64) -> None:
        self.steps: i64 = (timeout_ms if 0 < timeout_ms < MAX_TIMEOUT_MS else MAX_TIMEOUT_MS) * STEPS_PER_MS

    def spend(self, steps: i64) -> None:
        self.steps -= steps
        if self.steps < 0:
            raise CommandError(b"Timeout limit was reached")


@final
class Vocabulary:
    def __init__(self) -> None:
        self.chunks: list[list[bytes]] = [[]]
        self.bounds: list[bytes] = [b""]  # no word of a chunk is below its bound

    def add(self, word: bytes) -> None:
        at = bisect_right(self.bounds, word) - 1
        chunk = self.chunks[at]
        insort(chunk, word)
        if len(chunk) > _CHUNK_WORDS:
            half = _CHUNK_WORDS // 2
            self.chunks[at] = chunk[:half]
            self.chunks.insert(at + 1, chunk[half:])
            self.bounds.insert(at + 1, chunk[half])

    def remove(self, word: bytes) -> None:
        at = bisect_right(self.bounds, word) - 1
        chunk = self.chunks[at]
        chunk.pop(bisect_left(chunk, word))
        if at and not chunk:
            self.chunks.pop(at)
            self.bounds.pop(at)

    def with_prefix(self, prefix: bytes) -> list[bytes]:
        words: list[bytes] = []
        for at in range(bisect_right(self.bounds, prefix) - 1, len(self.chunks)):
            chunk = self.chunks[at]
            start: i64 = bisect_left(chunk, prefix)
            end: i64 = _end_of_prefix(chunk, start, prefix)
            words.extend(chunk[start:end])
            if end < len(chunk):
                break
        return words

    def similar(self, word: bytes, distance: i64, budget: Budget, swaps: bool = False) -> list[bytes]:
        """The words within a Levenshtein distance.

        All words with a prefix that cannot match are skipped at once.
        """
        table = _EditTable(word, distance, swaps)
        words: list[bytes] = []
        for chunk in self.chunks:
            at: i64 = 0
            while at < len(chunk):
                budget.spend(table.width * 4)
                candidate = chunk[at]
                at += 1
                dead_prefix_length: i64 = table.compare(candidate)
                if dead_prefix_length > 0:
                    at = _end_of_prefix(chunk, at, cut(candidate, 0, dead_prefix_length))
                elif dead_prefix_length == 0:
                    words.append(candidate)
        return words


def _end_of_prefix(chunk: list[bytes], low: i64, prefix: bytes) -> i64:
    high: i64 = len(chunk)
    middle: i64 = low
    while low < high:
        if chunk[middle].startswith(prefix):
            low = middle + 1
        else:
            high = middle
        middle = (low + high) >> 1
    return low


def _next_character(word: bytes, at: i64) -> tuple[i64, i64]:
    """The bytes of a UTF-8 character as one number, and its end."""
    code: i64 = word[at]
    end: i64 = at + (1 if code < 0xC0 else 2 if code < 0xE0 else 3 if code < 0xF0 else 4)
    at += 1
    while at < end and at < len(word):
        code = (code << 8) | word[at]
        at += 1
    return code, at


@final
class _EditTable:
    """A Levenshtein table that reuses its rows for the prefix that a candidate shares with the previous one."""

    def __init__(self, word: bytes, distance: i64, swaps: bool) -> None:
        if len(characters(word)) > MAX_FUZZY_CHARACTERS:
            raise CommandError(b"A fuzzy term is limited to %d characters" % MAX_FUZZY_CHARACTERS)
        self.distance: i64 = distance
        self.swaps: bool = swaps  # swapping two adjacent characters counts as one edit
        self.letters: vec[i64] = vec[i64]([0] * (len(word) + 1))
        self.width: i64 = 1
        at: i64 = 0
        while at < len(word):
            code, at = _next_character(word, at)
            self.letters[self.width] = code
            self.width += 1
        height: i64 = self.width + distance + 1
        self.cells: vec[i64] = vec[i64]([0] * (self.width * height))
        self.prefix: vec[i64] = vec[i64]([0] * height)
        self.valid_rows: i64 = 0
        for column in range(self.width):
            self.cells[column] = column

    def compare(self, word: bytes) -> i64:
        """0 if `word` matches. Otherwise the byte length of a prefix of it that no match can have, or -1 if none."""
        at: i64 = 0
        row: i64 = 0
        while at < len(word):
            code, at = _next_character(word, at)
            row += 1
            if row > self.valid_rows or self.prefix[row] != code:
                self.valid_rows = row - 1
                if self.fill(row, code) > self.distance:
                    return at
                self.prefix[row] = code
                self.valid_rows = row
        return 0 if self.cells[(row + 1) * self.width - 1] <= self.distance else -1

    def fill(self, row: i64, code: i64) -> i64:
        cells = self.cells
        above: i64 = (row - 1) * self.width
        cost: i64 = row
        best: i64 = row
        cells[above + self.width] = row
        for column in range(1, self.width):
            replaced: i64 = cells[above + column - 1] + (0 if self.letters[column] == code else 1)
            cost = min(replaced, min(cost, cells[above + column]) + 1)
            if self.swaps and row > 1 and column > 1:
                if self.letters[column - 1] == code and self.letters[column] == self.prefix[row - 1]:
                    cost = min(cost, cells[above - self.width + column - 2] + 1)
            cells[above + self.width + column] = cost
            best = min(best, cost)
        return best
