"""The command groups in groups/, and how many random examples of each a run tries."""

from __future__ import annotations

import importlib
import os
from pathlib import Path

from conformance.arguments import Group

EXAMPLES = int(os.environ.get("GOSSAMER_EXAMPLES", "8"))
CAMPAIGN = "GOSSAMER_EXAMPLES" in os.environ
GROUPS = sorted(path.stem for path in (Path(__file__).parent / "groups").glob("*.py") if path.stem[0] != "_")


def load(name: str) -> Group:
    group: Group = importlib.import_module(f"conformance.groups.{name}").GROUP
    return group
