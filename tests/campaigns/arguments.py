"""Types for argparse. CI only parses the arguments of the costly campaigns, so the parser must reject a wrong name."""

import argparse
from collections.abc import Callable, Collection


def one_of(known: Collection[str]) -> Callable[[str], str]:
    def parse(name: str) -> str:
        if name not in known:
            raise argparse.ArgumentTypeError(f"{name!r} is not one of: {', '.join(known)}")
        return name

    return parse


def some_of(known: Collection[str]) -> Callable[[str], list[str]]:
    """Names with commas between them."""
    return lambda text: list(map(one_of(known), text.split(",")))
