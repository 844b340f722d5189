"""`make proof` leaves no campaign out."""

import re

import pytest

from campaigns.proof import CAMPAIGNS, ROOT

pytestmark = pytest.mark.sources


def test_every_fuzzer_simulator_and_campaign_is_run_by_a_target_of_the_proof():
    recipes = dict(re.findall(r"(?m)^([\w-]+):.*\n((?:\t.*\n)+)", (ROOT / "Makefile").read_text("utf-8")))
    words = {word for name in CAMPAIGNS for word in recipes[name].split()}
    programs = {
        ".".join(path.relative_to(ROOT / "tests").with_suffix("").parts)
        for pattern in ("fuzz/*.py", "campaigns/*.py", "campaigns/*/run.py", "sim/*/*campaign.py")
        for path in (ROOT / "tests").glob(pattern)
        if re.search(r"(?m)^if __name__", path.read_text("utf-8"))
    }
    assert programs - words == {"campaigns.proof"}
    assert {"asan", "fuzz-c"} <= set(CAMPAIGNS)
