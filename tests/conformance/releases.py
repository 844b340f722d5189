"""The releases that conformance tests compare with. GOSSAMER_RELEASES="redis:8.8 valkey:9.1" chooses some."""

import os

from gossamer.base.compat import COMPATS
from support import servers

PROGRAMS = servers.CURRENT_PEERS | servers.PEERS
CHOSEN = os.environ.get("GOSSAMER_RELEASES", "").split()
RELEASES = CHOSEN or list(PROGRAMS)
BY_NAME = {compat.name: compat for compat in COMPATS if compat.name in RELEASES}
