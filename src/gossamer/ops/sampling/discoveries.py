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


class Discoveries:
    def __init__(
        self, targets: Sequence[Target], pool: GrowingPool, discover: Callable[[Target], System]
    ) -> None:
        self.targets = targets
        self.pool = pool
        self.discover = discover
        self.searches: dict[
            tuple[int, Address], Future[System]
        ] = {}  # by the target's position, and the seed

    def search(self, position: int, seed: Address) -> Future[System]:
        if (position, seed) not in self.searches:
            alone = replace(self.targets[position], seeds=(seed,))
            self.searches[position, seed] = self.pool.submit(self.discover, alone)
        return self.searches[position, seed]

    def system_of(self, target: Target, is_lenient: bool = False) -> System:
        """Like `discover`, but it goes on to the next seed if a Sentinel does not know the primary's name.

        With `is_lenient`, neither that nor a replica's failing primary is an error: the rules report them.
        """
        position = next(index for index, each in enumerate(self.targets) if each is target)
        problem: Unreachable | NotAMember | None = None
        unknown_name: SeveralPrimaries | None = None
        for seed in target.seeds:
            search = self.search(position, seed)
            if not runtime.wait_for_futures([search], PATIENCE_S):
                for later in range(position, len(self.targets)):
                    for other in self.targets[later].seeds:
                        self.search(later, other)
            try:
                return search.result()
            except (Unreachable, Refused, NotAMember) as error:
                if (
                    (is_lenient or is_stall(error))
                    and not isinstance(error, NotAMember)
                    and error.address != seed
                ):
                    # Only a replica's discovery needs another server: its primary.
                    replica = DiscoveredNode(seed, "replica", primary=str(error.address))
                    return System("replication", [Shard(DiscoveredNode(error.address), [replica])])
                if isinstance(error, Refused) and not isinstance(error, NotAMember):
                    raise
                if problem is None or not (isinstance(problem, NotAMember) or is_stall(problem)):
                    problem = error
            except SeveralPrimaries as error:
                if not target.sentinel_name:
                    raise
                unknown_name = error
        if unknown_name is not None:
            if not is_lenient:
                raise unknown_name
            return System("sentinel", [], [*target.seeds], target.sentinel_name)
        assert problem is not None
        raise problem
