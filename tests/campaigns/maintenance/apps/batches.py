"""The loaded data and the bulk writes: incompressible values that the checker can compute again."""

import random

KEYS = 100
VALUE_BYTES = 1000
BATCHES_PER_MB = 1_000_000 // (KEYS * VALUE_BYTES)


def batch(name: str, number: int) -> dict[str, bytes]:
    values = random.Random(f"{name}:{number}")
    return {f"{name}:{number}:{index}": values.randbytes(VALUE_BYTES) for index in range(KEYS)}
