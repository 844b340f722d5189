"""What one real server dumps, converted, is the same data set in the other. GOSSAMER_EXAMPLES: how many are tried."""

import os
from pathlib import Path

import pytest

from campaigns.conversions import Campaign, Content, differences
from gossamer.cli.main import main
from support.samples.data_set import content, fill
from support.servers import ServerProcess

pytestmark = pytest.mark.peers

EXAMPLES = int(os.environ.get("GOSSAMER_EXAMPLES", "1"))


@pytest.mark.parametrize(
    ("source", "target", "name"),
    [("redis-server", "valkey-server", "valkey-8"), ("valkey-server", "redis-server", "redis-7.0")],
)
def test_a_data_set_converts_to_the_other_implementation(
    source: str, target: str, name: str, tmp_path: Path
) -> None:
    theirs, ours = tmp_path / "theirs", tmp_path / "ours"
    theirs.mkdir()
    ours.mkdir()
    with ServerProcess(source, directory=theirs) as first, first.client() as client:
        for seed in range(EXAMPLES):
            client.call("FLUSHALL")
            fill(client, seed)
            wanted = content(client)
            assert client.call("SAVE").raw == b"+OK\r\n"
            words = [
                "convert",
                "--allow-loss",
                "--force",
                "--to",
                name,
                str(theirs / "dump.rdb"),
                str(ours / "dump.rdb"),
            ]
            assert main(["rdb", *words]) == 0
            with ServerProcess(target, directory=ours) as second, second.client() as other:
                assert content(other) == wanted, f"seed {seed}"


def test_random_data_sets_convert_between_all_implementations_or_losses_are_reported() -> None:
    """`make campaign NAME=conversions` takes a thousand."""
    with Campaign() as campaign:
        if len(campaign.servers) < 2:
            pytest.skip("fewer than two Redis or Valkey releases are installed")
        seeds = [*range(12), 211900059]  # in the last, a key with a non-ASCII name loses its fields' expiry
        assert [text for seed in seeds for text in campaign.run(seed)] == []
        assert campaign.conversions >= 12 and len(campaign.encodings) >= 10
        kind, server = next(iter(campaign.servers.items()))
        with server.client() as client:
            before = Content(client)
            client.call("SET", "added", 1)
            found = list(differences(before, Content(client), ""))
            assert len(found) == 1 and "added" in found[0], f"{kind}: a difference is seen"
