"""A short run of `make campaign NAME=shards`, and proof that it detects wrong results."""

import pytest

from campaigns.shards.comparing import Difference
from campaigns.shards.simulated import run_seed
from campaigns.shards.writing import run_writes
from gossamer.modules.search.shards import aggregating, searching
from gossamer.modules.shards.interfaces import OlderRelease
from gossamer.modules.shards.query import Query

pytestmark = pytest.mark.long
pytest.importorskip("doublemetaphone")

DOCUMENTS = 60


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    ("seed", "faults"),
    [
        (0, ["move_keys", "kill_primary", "switch_primary"]),
        (1, ["add_shard", "move_atomically", "kill_primary"]),
        (2, ["move_keys", "kill_primary"]),
    ],
)
def test_the_shards_answer_as_one_server(seed, faults):
    counts = run_seed(seed, faults, DOCUMENTS)
    assert counts["kills"] == 1 and counts["equal results"] > 10 * len(faults)


def showing_copies(assign=Query.assign):
    def mutant(query):
        shares = yield from assign(query)
        return {node: share | {"copies": []} for node, share in shares.items()}

    return Query, "assign", mutant


def using_one_shards_statistics():
    return searching, "summed", lambda parts: parts[0] | {"best": 1.0}


@pytest.mark.interpreted
@pytest.mark.parametrize("mutation", [showing_copies, using_one_shards_statistics])
def test_a_wrong_result_is_detected_and_names_its_seed(monkeypatch, mutation):
    monkeypatch.setattr(*mutation())
    with pytest.raises(Difference, match="one server") as caught:
        run_seed(1, ["move_keys"] * 6, DOCUMENTS)
    assert caught.value.__notes__[0].startswith("seed 1,")


def test_rows_beside_writes_are_those_of_a_standalone_server():
    counts = run_writes(0, ["move_keys", "move_atomically"], 240)
    assert counts["right results beside writes"] == 16
    assert counts["writes beside queries"] > 100 and counts["searches of graphs"] > 0


def test_rows_that_are_read_in_several_rounds_are_detected(monkeypatch):
    def refused(*arguments):
        raise OlderRelease(b"")

    monkeypatch.setattr(aggregating, "choose", refused)
    with pytest.raises(Difference, match=r"one server|short"):
        run_writes(0, ["finish_moves"] * 5, 240)
