"""Imports a program and lets it parse its arguments, but runs nothing: `python -m campaigns.parse_only MODULE ...`."""

import argparse
import runpy
import sys


class Parsed(BaseException):
    """Ends the program. It is no Exception, so that the program cannot catch it by accident."""


def accepts(module: str, arguments: list[str]) -> bool:
    if module == "sim.compiled":  # it would compile the program that it is given
        module, *arguments = arguments
    parse = argparse.ArgumentParser.parse_args

    def parse_and_end(parser: argparse.ArgumentParser, *given: object) -> None:
        parse(parser, *given)
        raise Parsed

    argparse.ArgumentParser.parse_args = parse_and_end
    sys.argv = [module, *arguments]
    try:
        runpy.run_module(module, run_name="__main__", alter_sys=True)
    except Parsed:
        return True
    except SystemExit as end:
        print(f"{module} has ended before it accepted its arguments: {end.code}", file=sys.stderr)
    finally:
        argparse.ArgumentParser.parse_args = parse
    return False


if __name__ == "__main__":
    sys.exit(not accepts(sys.argv[1], sys.argv[2:]))
