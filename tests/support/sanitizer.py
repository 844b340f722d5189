"""Whether the tests run under AddressSanitizer (tools/asan), for the few that cannot work there."""

import ctypes
import sys

SANITIZED = sys.platform == "linux" and hasattr(ctypes.CDLL(None), "__asan_init")
