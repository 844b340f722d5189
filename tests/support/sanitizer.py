"""Whether the tests run under AddressSanitizer (tools/asan), and how long the C code is fuzzed."""

import ctypes
import os
import sys

SANITIZED = sys.platform == "linux" and hasattr(ctypes.CDLL(None), "__asan_init")
ROUNDS = int(os.environ.get("FUZZ_ROUNDS", "300"))
SEED = int(os.environ.get("FUZZ_SEED", "0"))
