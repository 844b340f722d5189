"""What clients have seen, and the rules that it must satisfy. Both quorum simulations use it.

A state of the data set is the tuple of its writes, in order. A reply reveals one state.
"""

from __future__ import annotations

State = tuple[int, ...]


def contains(state: State, earlier: State) -> bool:
    return state[: len(earlier)] == earlier


class History:
    """Linearizability of one append-only list: revealed states form a chain, and none is older than its request."""

    def __init__(self) -> None:
        self.newest: State = ()  # a request that is sent now must see at least this
        self.leaders: dict[tuple[bytes, int], object] = {}
        self.violations: list[str] = []

    def reveal(self, state: State, at_request: State, where: str) -> None:
        if not contains(state, self.newest) and not contains(self.newest, state):
            self.violations.append(f"lost write: {where} reveals a state that contradicts an earlier reply")
        elif len(state) < len(at_request):
            self.violations.append(
                f"stale read: {where} misses a write that was confirmed before the request"
            )
        elif len(state) > len(self.newest):
            self.newest = state

    def lead(self, group: bytes, term: int, process: object) -> None:
        if self.leaders.setdefault((group, term), process) is not process:
            self.violations.append(f"two leaders: of term {term}")
