"""Checks a history of appends and reads on lists for linearizability. It imports nothing of the server.

Every appended value is unique, so the final list gives the order of all writes, and the check needs no search.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, Literal

LOST: Final = "lost"  # an acknowledged value is missing, or not at the position that its reply named
DOUBLED: Final = "doubled"  # a value is there twice, or although its append was refused or never sent
STALE: Final = "stale"  # an operation missed one that had completed before it began
UNDONE: Final = "undone"  # a read saw something that is not a prefix of the final list
KINDS: Final = (LOST, DOUBLED, STALE, UNDONE)


@dataclass(frozen=True)
class Append:
    key: str
    value: int
    began: float
    ended: float
    outcome: Literal["ok", "refused", "unknown"]
    length: int = 0  # of the list afterwards, from the reply


@dataclass(frozen=True)
class Read:
    key: str
    values: tuple[int, ...]
    began: float
    ended: float


@dataclass(frozen=True)
class Violation:
    kind: str
    key: str
    at: float
    text: str


Operation = Append | Read


def check(history: Iterable[Operation], final: Mapping[str, Sequence[int]]) -> list[Violation]:
    """`final` has each list as it was read after all operations had ended."""
    by_key: defaultdict[str, list[Operation]] = defaultdict(list)
    for operation in history:
        by_key[operation.key].append(operation)
    found = []
    for key in sorted({*by_key, *final}):
        values = tuple(final.get(key, ()))
        found += check_values(key, by_key[key], values) + check_order(key, by_key[key], values)
    return sorted(found, key=lambda violation: violation.at)


def check_values(key: str, operations: Sequence[Operation], final: tuple[int, ...]) -> list[Violation]:
    found = []
    appends = {each.value: each for each in operations if isinstance(each, Append)}
    for value, count in Counter(final).items():
        append = appends.get(value)
        if append is None or append.outcome == "refused" or count > 1:
            outcome = append.outcome if append else "never sent"
            text = f"{value} ({outcome}) is there {count} times"
            found.append(Violation(DOUBLED, key, append.ended if append else 0.0, text))
    for each in operations:
        if isinstance(each, Read):
            if each.values != final[: len(each.values)]:
                found.append(Violation(UNDONE, key, each.ended, f"read {each.values}, finally {final}"))
        elif each.outcome == "ok" and final[each.length - 1 : each.length] != (each.value,):
            text = f"{each.value} was acknowledged as number {each.length}, finally {final}"
            found.append(Violation(LOST, key, each.ended, text))
    return found


def check_order(key: str, operations: Sequence[Operation], final: tuple[int, ...]) -> list[Violation]:
    """Each operation must come after all that had ended when it began."""
    events = []  # time, whether it is an end, and the list's length before or after the operation
    for each in operations:
        if isinstance(each, Read):
            events += [(each.began, False, len(each.values)), (each.ended, True, len(each.values))]
        elif each.outcome == "ok":
            events += [(each.began, False, each.length - 1), (each.ended, True, each.length)]
        elif each.value in final:  # it may have run at any later time
            events.append((each.began, False, final.index(each.value)))
    found = []
    known = 0
    for at, is_end, length in sorted(events):
        if is_end:
            known = max(known, length)
        elif length < known:
            found.append(Violation(STALE, key, at, f"saw {length} values after another had seen {known}"))
    return found
