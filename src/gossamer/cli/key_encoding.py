"""The option `--key-encoding`, which several subcommands share. `runner.py` applies it."""

import codecs
from argparse import ArgumentTypeError
from typing import Final

from gossamer.cli.options import Option


def ascii_encoding(text: str) -> str:
    """The standard name of an encoding in which ASCII is unchanged, as key separators must be."""
    plain = r"key:1 {+-} \u0041"
    try:
        keeps_ascii = (plain.encode() + b"\xff").decode(text, "backslashreplace").startswith(plain)
    except LookupError, ValueError:
        raise ArgumentTypeError(f"not an encoding such as gbk, big5, shift_jis or cp1251: {text}") from None
    if not keeps_ascii:
        raise ArgumentTypeError(f"{text} is not a superset of ASCII")
    return codecs.lookup(text).name


KEY_ENCODING: Final = Option(
    "--key-encoding",
    type=ascii_encoding,
    default="",
    metavar="NAME",
    help="show key names as text in this encoding, such as gbk (default: UTF-8)",
    overridable=True,
)
