"""Benchmarks of the built-in modules beside Redis. Each other file here but the runner defines run(bench)."""

import argparse
import importlib
from pathlib import Path

import pytest

from bench.machine import machine_description
from bench.modules.runner import Bench
from campaigns.arguments import one_of
from campaigns.not_run import finish, leave_out
from gossamer.base.build import mode
from support.servers import ServerAbsent


def main():
    names = sorted({file.stem for file in Path(__file__).parent.glob("[a-z]*.py")} - {"runner"})
    known = {name: importlib.import_module(f"bench.modules.{name}") for name in names}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("modules", nargs="*", type=one_of(known), default=names, help=", ".join(known))
    parser.add_argument(
        "--sizes", nargs="+", type=int, default=[20_000, 200_000], help="numbers of documents"
    )
    options = parser.parse_args()
    print(f"Gossamer ({mode()}) on {machine_description()}")
    for name in options.modules:
        part = known[name]
        heading = getattr(part, "HEADING", "Gossamer | Redis | Ratio | Target")
        print(f"\n| {name} | {heading} |\n|---|---|---|---|---|")
        try:
            part.run(Bench(options.sizes))
        except ServerAbsent as absent:
            leave_out(f"{name}: {absent} is not installed")
        except pytest.skip.Exception as reason:
            leave_out(f"{name}: {reason}")
    finish(has_failed=False)


if __name__ == "__main__":
    main()
