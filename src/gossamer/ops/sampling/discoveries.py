"""Discovers the systems of several targets, so that the timeouts of seeds that hang do not add up.

As long as the seeds answer promptly, they are asked one by one: most may belong to a system that is already known.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from concurrent.futures import Future
from dataclasses import replace
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.discovery import DiscoveredNode, SeveralPrimaries, Shard, System
from gossamer.ops.common.membership import NotAMember
from gossamer.ops.common.parallel import GrowingPool
from gossamer.ops.common.targets import Address, Target
from gossamer.ops.sampling.patience import is_stall

PATIENCE_S: Final = 0.5


def most_telling(problems: Sequence[Unreachable | NotAMember]) -> Exception:
    """The first error of a seed that is running, or else the last error."""
    return next((each for each in problems if isinstance(each, NotAMember) or is_stall(each)), problems[-1])


def replica_with_primary(replica: Address, primary: Address) -> System:
    """The system of a replica whose primary cannot be asked."""
    node = DiscoveredNode(replica, "replica", primary=str(primary))
    return System("replication", [Shard(DiscoveredNode(primary), [node])])


class Discoveries:
    def __init__(
        self, targets: Sequence[Target], pool: GrowingPool, discover: Callable[[Target], System]
    ) -> None:
        self.targets = targets
        self.pool = pool
        self.discover = discover
        # By the target's position, and the seed.
        self.searches: dict[tuple[int, Address], Future[System]] = {}

    def search(self, position: int, seed: Address) -> Future[System]:
        if (position, seed) not in self.searches:
            alone = replace(self.targets[position], seeds=(seed,))
            self.searches[position, seed] = self.pool.submit(self.discover, alone)
        return self.searches[position, seed]

    def await_system(self, position: int, seed: Address) -> System:
        """Discover the system of one seed. If that is slow, the searches for all later seeds begin meanwhile."""
        search = self.search(position, seed)
        if not runtime.wait_for_futures([search], PATIENCE_S):
            for later in range(position, len(self.targets)):
                for other in self.targets[later].seeds:
                    self.search(later, other)
        return search.result()

    def system_of(self, target: Target, is_lenient: bool = False) -> System:
        """The system that the first useful seed of a target leads to.

        Unlike `discover`, it goes on to the next seed if a Sentinel does not know the primary's name.
        With `is_lenient`, neither that nor a replica's failing primary is an error: the rules report them.
        """
        position = next(index for index, each in enumerate(self.targets) if each is target)
        problems: list[Unreachable | NotAMember] = []
        unknown_name: SeveralPrimaries | None = None
        for seed in target.seeds:
            try:
                return self.await_system(position, seed)
            except NotAMember as error:
                problems.append(error)
            except (Unreachable, Refused) as error:
                if (is_lenient or is_stall(error)) and error.address != seed:
                    # Only a replica's discovery needs another server: its primary.
                    return replica_with_primary(seed, error.address)
                if isinstance(error, Refused):
                    raise
                problems.append(error)
            except SeveralPrimaries as error:
                if not target.sentinel_name:
                    raise
                unknown_name = error
        if unknown_name is not None and is_lenient:
            return System("sentinel", [], [*target.seeds], target.sentinel_name)
        raise unknown_name or most_telling(problems)
