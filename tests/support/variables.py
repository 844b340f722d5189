"""The two environment variables that say how the suite runs, at either size (docs/design/suite.md)."""

import os
import sys

# The slow ways: new interpreters, normal exits, real processes, the full browser, and the product's own intervals.
# The fast ways fork processes that have loaded the system's libraries, which is safe only on Linux.
REALISTIC = os.environ.get("GOSSAMER_TEST_REALISTIC") == "1" or sys.platform != "linux"

# For `random`, Hypothesis, and the hash functions of forked servers.
SEED = int(os.environ.get("GOSSAMER_TEST_SEED") or 0)
