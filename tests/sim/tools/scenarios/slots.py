"""The subcommands of `gossamer cluster` that move slots."""

from sim.tools.scenario import Scenario
from sim.tools.systems import Cluster, keys_in, own_row


class Reshard(Scenario):
    name = "reshard"
    subcommands = ("cluster reshard",)
    victims = ("a0", "b0")
    options = ""

    def build(self):
        self.cluster = self.watch(Cluster(self.world), keys_in([0, 1], 12) + keys_in([100, 6000, 12000], 2))

    def command(self):
        source, target, seed = (shard[0] for shard in self.cluster.shards)
        return f"cluster reshard {seed} --from {source.id} --to {target.id} --slots 2 --yes {self.options}"

    def unmet_goal(self):
        count = own_row(self.cluster.primary_of(self.cluster.shards[0])).slot_count
        return "" if count == 5459 else f"the source has {count} slots"


class ReshardByKey(Reshard):
    name = "reshard-keys"
    options = "--no-atomic"
