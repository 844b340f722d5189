"""What can be set on a vector field and on a vector query, with defaults and limits."""

import math
from dataclasses import dataclass
from typing import Final

from gossamer.base.errors import CommandError
from gossamer.base.numbers import NotANumber, parse_double, parse_int64

# RDB files depend on the order of the entries in the next three tables.
ELEMENT_BYTES: Final = {b"FLOAT32": 4, b"FLOAT64": 8, b"BFLOAT16": 2, b"FLOAT16": 2, b"INT8": 1, b"UINT8": 1}
METRICS: Final = (b"L2", b"IP", b"COSINE")
TUNING: Final = {
    b"FLAT": {b"INITIAL_CAP": 1024, b"BLOCK_SIZE": 1024},
    b"HNSW": {b"INITIAL_CAP": 1024, b"M": 16, b"EF_CONSTRUCTION": 200, b"EF_RUNTIME": 10},
}
DEFAULT_EPSILON: Final = 0.01
UNLIMITED: Final = 2**63 - 1
BOUNDS: Final = {
    b"DIM": (1, 32768),
    b"INITIAL_CAP": (0, UNLIMITED),
    b"BLOCK_SIZE": (1, UNLIMITED),
    b"M": (2, 512),
    b"EF_CONSTRUCTION": (1, 8192),
    b"EF_RUNTIME": (1, UNLIMITED),
}


@dataclass(frozen=True)
class VectorOptions:
    algorithm: bytes
    element: bytes
    dimensions: int
    metric: bytes
    tuning: dict[bytes, int]
    epsilon: float = DEFAULT_EPSILON

    def blob_bytes(self) -> int:
        return self.dimensions * ELEMENT_BYTES[self.element]


def positive_number(word: bytes) -> float | None:
    try:
        number = parse_double(word)
    except NotANumber:
        return None
    return number if 0 < number < math.inf else None


class SearchWidth:
    """How thoroughly one query searches a graph: the field's settings, overridden by the query's attributes."""

    def __init__(
        self, options: VectorOptions, attributes: dict[bytes, bytes], ranged: bool, filtered: bool
    ) -> None:
        self.width = options.tuning.get(b"EF_RUNTIME", 1)
        self.epsilon = options.epsilon
        self.batch = 0
        self.policy = b""
        graph = options.algorithm == b"HNSW"
        for name, word in attributes.items():
            if name == b"EF_RUNTIME" and graph and not ranged:
                self.width = _count(word)
            elif name == b"EPSILON" and graph:
                if not ranged:
                    raise _invalid(b"range query attributes were sent for a non-range query")
                epsilon = positive_number(word)
                if epsilon is None:
                    raise _invalid(b"Invalid value was given")
                self.epsilon = epsilon
            elif name not in (b"BATCH_SIZE", b"HYBRID_POLICY"):
                raise _invalid(b"Invalid option " + name[:64])
            elif not filtered:
                raise _invalid(b"hybrid query attributes were sent for a non-hybrid query")
            elif name == b"BATCH_SIZE":
                self.batch = _count(word)
            elif word.upper() in (b"ADHOC_BF", b"BATCHES"):
                self.policy = word.upper()
            else:
                raise _invalid(b"invalid hybrid policy was given")
        if self.policy == b"ADHOC_BF" and len(attributes) > 1:
            name = b"batch size" if self.batch else b"EF_RUNTIME"
            raise _invalid(b"'%b' is irrelevant for 'ADHOC_BF' policy" % name)


def _count(word: bytes) -> int:
    valid, number = parse_int64(word)
    if not valid or number < 1:
        raise _invalid(b"Invalid value was given")
    return number


def _invalid(reason: bytes) -> CommandError:
    return CommandError(b"Error parsing vector similarity parameters: " + reason)
