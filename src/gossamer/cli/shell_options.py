"""The options of `gossamer cli`: those of redis-cli and valkey-cli. Values stay text; `shell.py` reads them."""

from __future__ import annotations

from gossamer.cli.connection import READ_SNAPSHOT
from gossamer.cli.options import Option, flag

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any, Final

KEYSTATS: Final = "--keystats --keystats-samples"
SAMPLERS: Final = f"--bigkeys --memkeys --memkeys-samples --hotkeys --hotkeys-count {KEYSTATS}"
SINGLE_RUN_MODES: Final = f"--pipe --latency --latency-history --scan --rdb --functions-rdb {SAMPLERS}"
MODES: Final = f"--stat {SINGLE_RUN_MODES}"
LENGTHS: Final = "scan type strlen llen hlen xlen scard zcard"
UNSUPPORTED: Final = (
    "--ldb",
    "--ldb-sync-mode",
    "--lru-test",
    "--intrinsic-latency",
    "--latency-dist",
    "--replica",
    "--slave",
    "--latency-percentiles",
    "--mptcp",
    "--vset-recall",
    "--vset-recall-count",
    "--vset-recall-ef",
    "--vset-recall-ele",
)


def option(usage: str, help: str, **settings: Any) -> Option:
    """Declare an option from its usage, such as `-p PORT`.

    It is `harmless`: where it has no effect it causes only a warning, because redis-cli accepts any combination.
    """
    name, _, metavar = usage.partition(" ")
    if metavar:
        return Option(name, metavar=metavar, help=help, harmless=True, overridable=True, **settings)
    return flag(name, help=help, harmless=True, **settings)


OPTIONS: Final = (
    option("-h HOST", "server host (default: 127.0.0.1)"),
    option("-p PORT", "server port (default: 6379)"),
    option("-s SOCKET", "Unix socket; overrides host and port"),
    option("-u URL", "redis://user:password@host:port/db, rediss://... or sentinel://host:port/NAME"),
    option("-n DB", "database number"),
    option("--name NAME", "set the client's name", needs="client|setname"),
    option("-t DURATION", "connection timeout"),
    option("-4", "prefer IPv4", not_with="--via"),
    option("-6", "prefer IPv6", not_with="--via -4"),
    option("--read-only", "refuse commands that may change the server"),
    option("-r TIMES", "repeat the command; -1: forever", not_with=SINGLE_RUN_MODES),
    option(
        "-i DURATION", "pause between repeats, samples or SCAN calls", not_with="--pipe --rdb --functions-rdb"
    ),
    option("-x", "read the last argument from standard input", not_with=f"-X {MODES}"),
    option("-X TAG", "replace the argument TAG with standard input", not_with=MODES),
    option("-c", "follow MOVED and ASK redirections", not_with=MODES, needs="asking"),
    option("-e", "exit with 1 after an error reply"),
    option("-2", "use RESP2", not_with="-3"),
    option("-3", "use RESP3", not_with=MODES),
    option("--quoted-input", "arguments are quoted strings", not_with=MODES),
    option("--eval FILE", "run a Lua script with KEY... , ARGUMENT...", not_with=MODES, needs="eval"),
    option("--raw", "unformatted replies (default unless the output is a terminal)"),
    option("--no-raw", "formatted replies"),
    option("--csv", "print CSV", not_with=f"--stat --scan --pipe {SAMPLERS}"),
    option("--json", "print JSON", not_with=MODES),
    option("--quoted-json", "print ASCII-only JSON", not_with=MODES),
    option("-d TEXT", "delimiter between elements of raw replies", not_with=MODES),
    option("-D TEXT", "delimiter after raw replies", not_with=MODES),
    option("--show-pushes yes|no", "print RESP3 push messages", not_with=MODES),
    option("--verbose", "accepted for compatibility"),
    option("--pipe", "bulk load commands from standard input", needs="echo"),
    option(
        "--pipe-timeout DURATION", "wait for the last reply (default: 30s; 0: forever)", only_with="--pipe"
    ),
    option("--stat", "print statistics continuously"),
    option("--latency", "measure the round-trip time"),
    option("--latency-history", "the same, with one line per interval"),
    option("--rdb FILE|-", "download a snapshot", needs=READ_SNAPSHOT),
    option(
        "--functions-rdb FILE|-", "download only the function libraries", needs=f"{READ_SNAPSHOT} replconf"
    ),
    option("--scan", "list keys", needs="scan"),
    option(
        "--pattern GLOB", "only matching keys", only_with=f"--scan {SAMPLERS}", not_with="--quoted-pattern"
    ),
    option("--quoted-pattern GLOB", "the same, as a quoted string", only_with=f"--scan {SAMPLERS}"),
    option("--count N", "keys per SCAN call", only_with=f"--scan {KEYSTATS}"),
    option(
        "--bigkeys",
        "find the keys with most elements",
        needs=f"dbsize {LENGTHS}",
    ),
    option("--memkeys", "find the keys that use most memory", needs="dbsize scan type memory|usage"),
    option(
        "--memkeys-samples N", "the same, sampling N elements of each", needs="dbsize scan type memory|usage"
    ),
    option(
        "--hotkeys",
        "find the most used keys; needs an LFU policy (a weighted one counts only 8 uses)",
        needs="dbsize scan object|freq",
    ),
    option("--hotkeys-count N", "the same, listing N keys (default: 16)", needs="dbsize scan object|freq"),
    option("--keystats", "report the keys' memory use and lengths", needs=f"{LENGTHS} memory|usage"),
    option("--keystats-samples N", "the same, sampling N elements of each", needs=f"{LENGTHS} memory|usage"),
    option("--cursor N", "continue an interrupted scan", only_with=KEYSTATS),
    option("--top N", "list the N biggest keys (default: 10)", only_with=KEYSTATS),
)
