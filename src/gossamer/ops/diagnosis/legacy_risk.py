"""TRANSITIONAL: the form of a risk until its rule yields a Finding."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Risk:
    """One problem. `kind` is an identifier for programs and for --ignore."""

    severity: str
    kind: str
    where: str
    text: str
    why: str
    remedy: str
    since: float = 0.0  # in seconds since the epoch; 0 for a risk
    who: str = ""
    is_lower_bound: bool = False  # it may have begun before `since`
