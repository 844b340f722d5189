"""Benchmarks of the built-in modules beside Redis. Each other file here but the runner defines run(bench)."""

import argparse
import importlib
from pathlib import Path

import pytest

from bench.machine import machine_description
from bench.modules.runner import Bench
from gossamer.base.build import mode
from support.servers import ServerAbsent


def main():
    known = sorted({file.stem for file in Path(__file__).parent.glob("[a-z]*.py")} - {"runner"})
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("modules", nargs="*", default=known, help=", ".join(known))
    parser.add_argument(
        "--sizes", nargs="+", type=int, default=[20_000, 200_000], help="numbers of documents"
    )
    options = parser.parse_args()
    print(f"Gossamer ({mode()}) on {machine_description()}")
    for name in options.modules:
        part = importlib.import_module(f"bench.modules.{name}")
        heading = getattr(part, "HEADING", "Gossamer | Redis | Ratio | Target")
        print(f"\n| {name} | {heading} |\n|---|---|---|---|---|")
        try:
            part.run(Bench(options.sizes))
        except (ServerAbsent, pytest.skip.Exception) as reason:
            print(f"skipped: {reason}")


if __name__ == "__main__":
    main()
