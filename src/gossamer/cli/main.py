"""The `gossamer` command: finds the subcommand and hands it the rest of the line.

Owns: the start of servers, --version, and which help is meant.
Must not know what a subcommand does. It imports nothing heavy, and only the subcommand that runs: a server
must start quickly.
"""

from __future__ import annotations

import errno
import gc
import os
import sys

from gossamer.cli.tools import COMMANDS, SERVERS, TOOLS, module_of, subcommands_of
from gossamer.ops.common.console import drop_output
from gossamer.system.kind import IS_WINDOWS, refusal

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Final

# The ends of the options, commands and directives that take a password.
PASSWORD_WORDS: Final = ("pass", "password", "auth", "auth2", "setuser")
# These tools keep batches of thousands of objects, which the garbage collector would by default scan repeatedly.
DATA_TOOLS: Final = ("backup", "compare", "restore", "standby")
DATA_TOOLS_GC_THRESHOLD: Final = 50_000
TOOLS_GC_THRESHOLD: Final = 10_000  # the default makes it run a hundred times during a tool's imports


def main(argv: list[str] | None = None) -> int:
    """Run the command line and return the exit status. Output is flushed; if that fails, the error is reported."""
    replace_closed_streams()
    if argv is None and IS_WINDOWS:
        from gossamer.system.terminal import prepare_streams

        prepare_streams()
    try:
        status = dispatch(argv)
        sys.stdout.flush()
        return status
    except KeyboardInterrupt:  # before a subcommand was loaded to handle it
        return 130
    except BrokenPipeError:  # `gossamer --version | head`
        drop_output()
        return 141
    except OSError as error:
        if error.filename is not None or error.errno not in (errno.ENOSPC, errno.EDQUOT, errno.EIO):
            raise
        drop_output()
        print(f"gossamer: standard output: {error.strerror}", file=sys.stderr)
        return 1


def replace_closed_streams() -> None:
    """Open the null device for each closed standard stream. Otherwise a socket or file would get its descriptor."""
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            descriptor = os.open(os.devnull, os.O_RDWR)  # the lowest free one
            os.set_inheritable(descriptor, True)
            stream = os.fdopen(descriptor, mode, encoding="utf-8", errors="backslashreplace", closefd=False)
            setattr(sys, name, stream)


def dispatch(argv: list[str] | None) -> int:
    """Run the subcommand that the command line names."""
    if argv is None and os.path.basename(sys.argv[0]) != "gossamer":
        status = run_as_link(sys.argv[0].removesuffix(".exe"), sys.argv[1:])
        if status is not None:
            return status
    words = sys.argv[1:] if argv is None else argv
    first = words[0] if words else "--help"
    if first in ("--version", "-v") or words == ["--verbose", "--version"]:
        print(version_text("--verbose" in words))
        return 0
    if first in ("--help", "-h", "help"):
        return show_help([word for word in words[1:] if word not in ("--help", "-h", "help")], searches=True)
    if first == "__complete" and words[1:]:
        from gossamer.cli.completion.protocol import answer

        return answer(words[1])
    if words[1:] == ["--help"] or asks_server_for_help(first, words[1:]):
        return show_help([first])
    if first == "serve" and "--sentinel" in words:
        first = "sentinel"
    if argv is None and first in TOOLS and first != "cli":  # a health check imports as little as possible
        import atexit

        gc.set_threshold(DATA_TOOLS_GC_THRESHOLD if first in DATA_TOOLS else TOOLS_GC_THRESHOLD)
        atexit.register(gc.freeze)  # or the interpreter would scan and free every module before it exits
    if first == "pod" and IS_WINDOWS:
        print(refusal("gossamer pod", "it runs in the chart's Linux containers"), file=sys.stderr)
        return 1
    subcommand = load_shell() if first == "cli" and argv is None else find(first)
    if subcommand is None:
        return refuse_unknown(words, [*COMMANDS, "--help", "--version"])
    if argv is None and first in TOOLS:
        hide_passwords(words[1:], f"gossamer {first}")
    return subcommand(words[1:])


def asks_server_for_help(name: str, words: list[str]) -> bool:
    """Servers read their own arguments, and know nothing of the help."""
    return name in SERVERS and name != "pod" and (words[:1] == ["-h"] or "--help" in words)


def show_help(names: list[str], searches: bool = False) -> int:
    """`gossamer help [WORD...]`, which `searches`, and `gossamer SUBCOMMAND --help`."""
    from gossamer.cli.help.contents import named_page

    page = named_page(names)
    if searches and names and (page is None or page.name.split()[1:] != names):
        from gossamer.cli.help.search import nothing_found, search_page

        page = search_page(names, page)
        if page is None:
            print(f"gossamer help: {nothing_found(names)}", file=sys.stderr)
            return 2
    if page is None:
        return refuse_unknown(names, [*COMMANDS])
    print(page.text())
    return 0


def refuse_unknown(words: list[str], known: list[str]) -> int:
    from gossamer.cli.help.search import other_commands
    from gossamer.cli.runner import print_refusal
    from gossamer.cli.suggestions import unknown_subcommand

    problem = unknown_subcommand(words[0], known, "gossamer", other_commands)
    print(f"gossamer: {problem}", file=sys.stderr)
    print_refusal(problem, words)
    return 2


def hide_passwords(words: list[str], program: str) -> None:
    """End the process title before the first argument that may lead to a password: `ps` shows it to everyone."""
    for at, word in enumerate(words):
        if hints_at_password(word):
            set_title(" ".join([program, *words[:at], "..."]))
            return


def set_title(title: str) -> None:
    from gossamer.system.command_line import overwrite, title_memory

    overwrite(*title_memory(), os.fsencode(title))


def hints_at_password(word: str) -> bool:
    """Whether a word takes a password, or is a target that can have one: LOGIN@HOST or HOST[:PORT]/PASSWORD."""
    lower = word.lower()
    if (
        lower.startswith(("-a", "-va"))
        or "@" in word[1:]
        or any(part.endswith(PASSWORD_WORDS) for part in lower.split("="))
    ):
        return True
    address, _, tail = word.partition("/")
    if len(tail) < 3 or "/" in tail[:3]:
        return False
    _, colon, port = address.rpartition(":")
    is_host = address[:1] not in ("", ".", "-") and all(c.isalnum() or c in "_.-" for c in address)
    return is_host or (bool(colon) and port.isdecimal())


def run_as_link(program: str, words: list[str]) -> int | None:
    """Run as the program that a link such as `redis-server` is named after. Returns None for any other name."""
    from gossamer.cli.roles import LEGACY, product_of_client, role_of, version_line

    if (name := os.path.basename(program)) in LEGACY:
        return run_as_legacy(name, LEGACY[name], words)
    asks_for_version = words[:1] in (["--version"], ["-v"])
    if (product := product_of_client(program)) and not asks_for_version:
        hide_passwords(words, "gossamer cli")
        return load_shell()(words, product)
    role = role_of(program)
    if role is None:
        return None
    name, compat = role
    if asks_for_version:
        print(version_line(program, words, compat))
        return 0
    if asks_server_for_help(name, words):
        return show_help([name])
    if name == "serve" and "--sentinel" in words:
        name = "sentinel"
    if name == "serve":
        return load_server()(words, compat)
    if name == "sentinel":
        from gossamer.server.sentinel.main import run as run_sentinel

        return run_sentinel(words, compat)
    if name.startswith("check-") and not os.path.basename(program).startswith("gossamer"):
        words = ["--redis-output", *words]
    subcommand = find(name)
    return None if subcommand is None else subcommand(words)


def run_as_legacy(program: str, tool: str, words: list[str]) -> int | None:
    """Run a tool under the name of the program that it replaces, such as `redis-trib.rb`."""
    from gossamer import __version__
    from gossamer.cli import legacy

    if words == ["--version"]:
        print(f"{program} (gossamer {__version__})")
        return 0
    words = legacy.translated(tool, words)
    hide_passwords(words, program)
    if tool == "stat" and "--daemon" in words:
        set_title("redis-stat-daemon")  # scripts find the process by this name
    subcommand = legacy.run_trib if tool == "cluster" else find(tool)
    return None if subcommand is None else subcommand(words)


def load_shell() -> Callable[..., int]:
    """Import `gossamer cli`, and spare the garbage collector the modules, now and at the exit."""
    gc.disable()
    try:
        from gossamer.cli.shell import cli
    finally:
        gc.freeze()
        gc.enable()
    return cli


def load_server() -> Callable[..., int]:
    """Import the server with the garbage collector disabled, or it would scan the new modules repeatedly."""
    os.environ.setdefault(
        "OPENBLAS_NUM_THREADS", "1"
    )  # NumPy would start a thread pool that search never uses
    gc.disable()
    try:
        from gossamer.server.main import run
    finally:
        gc.freeze()
        gc.enable()
    return run


def find(name: str) -> Callable[[list[str]], int] | None:
    """The function behind a subcommand."""
    if name == "serve":
        return load_server()
    if name == "sentinel":
        from gossamer.server.sentinel.main import run as run_sentinel

        return run_sentinel
    if name == "test-server":
        from gossamer.testing.process.child import run_test_server

        return run_test_server
    if name not in COMMANDS:
        return None
    from gossamer.cli.runner import run_tool

    return getattr(module_of(name), "main", lambda argv: run_tool(name, subcommands_of(name), argv))


def version_text(lists_modules: bool) -> str:
    """The version and the build mode."""
    from gossamer import __version__
    from gossamer.base import build
    from gossamer.base.free_threading import FREE_THREADED

    lines = [f"gossamer {__version__}"]
    if build.compiled():
        lines.append("compiled: yes")
        if lists_modules:
            lines += [f"  {name}" for name in build.HOT_MODULES]
    else:
        lines.append("compiled: no (interpreted)")
        if FREE_THREADED:
            lines.append("  a free-threaded Python cannot run the compiled modules")
    lines.append(f"python {sys.version.split()[0]}")
    return "\n".join(lines)
