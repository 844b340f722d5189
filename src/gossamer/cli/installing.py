"""Declares `gossamer completion` and `gossamer man`. They provide the files that a wheel cannot put in place."""

from __future__ import annotations

from importlib.resources import files
from pathlib import Path
from typing import Final

from gossamer.cli.help.contents import all_pages
from gossamer.cli.help.roff import man_name, roff_of
from gossamer.cli.options import Arguments, Option
from gossamer.cli.subcommand import Json, Subcommand, Writes
from gossamer.cli.values import not_empty
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.guard import check_change


def completion(arguments: Arguments) -> None:
    script = files("gossamer.cli.completion") / "shells" / f"gossamer.{arguments.shell}"
    print(script.read_text("utf-8"), end="")


def man(arguments: Arguments) -> None:
    directory = Path(arguments.directory, "man1")
    check_change(f"write the man pages into {directory}")
    directory.mkdir(parents=True, exist_ok=True)
    pages = all_pages()
    for page in pages:
        related = [each for each in pages if page.name == each.parent or each.name == page.parent]
        (directory / f"{man_name(page)}.1").write_bytes(roff_of(page, related).encode())
    arguments.outcome.document.update(directory=str(directory), pages=len(pages))
    print(f"Wrote {number_of(len(pages), 'page')} into {directory}.")


SUBCOMMANDS: Final = (
    Subcommand(
        "completion",
        "print the completion script for bash, zsh or fish",
        completion,
        [Option("shell", choices=("bash", "zsh", "fish"), help="bash, zsh or fish")],
        Writes.NOTHING,
        [
            "gossamer completion bash >> ~/.bashrc",
            "gossamer completion zsh >> ~/.zshrc",
            "gossamer completion fish > ~/.config/fish/completions/gossamer.fish",
        ],
        details="Run the example for your shell once, and start a new shell. For fish, first run "
        "`mkdir -p ~/.config/fish/completions`. Tab then completes subcommands, options, "
        "directives, files and @NAME targets. It contacts no server, and the script stays valid after an upgrade.",
        json=Json.NONE,
    ),
    Subcommand(
        "man",
        "write a man page for each subcommand and help topic",
        man,
        [Option("directory", type=not_empty, help="one that manpath prints; the pages go into its man1")],
        Writes.FILES,
        ["gossamer man ~/.local/share/man", "gossamer man /usr/local/share/man"],
        details="The pages have names such as gossamer-backup-list. Run it again after an upgrade, to replace them.",
    ),
)
