"""The topics of `gossamer help TOPIC`: what several subcommands share, and the tasks that need several of them.

Each has a file in `texts/`. There a blank line ends a paragraph, and indented lines are shown as they are.
"""

from __future__ import annotations

from typing import Final

from gossamer.cli.help.page import Section

REFERENCE: Final = {
    "targets": "how to name a server: addresses, URLs and the targets file",
    "connection": "options to log in and connect: --user, --pass, --tls, --via and more",
    "stores": "where backups go: a directory, S3, Google Cloud, Azure or SFTP",
    "directives": "all settings of a server, with their defaults",
}
TASKS: Final = {
    "recovery": "the first steps when keys are lost or a server is down",
    "backups": "survive a crash, back up every night, and rehearse a restore",
    "groups": "survive the loss of a machine with three servers",
    "memory": "size a server's memory, and choose what happens at the limit",
    "migrating": "move from Redis or Valkey",
    "security": "set a password, users, listening addresses and TLS",
    "slow": "find out why a server is slow or failing",
    "sites": "survive the loss of a site with a standby",
    "testing": "test an application with pytest",
    "upgrade": "upgrade a server, a group or a cluster",
}
TOPICS: Final = REFERENCE | TASKS
# Other words that `gossamer help` accepts for a topic.
ALIASES: Final = {
    **dict.fromkeys(("tls", "ssl", "auth", "password", "passwords", "users"), "security"),
    **dict.fromkeys(("maxmemory", "eviction", "compression"), "memory"),
    **dict.fromkeys(("persistence", "aof"), "backups"),
    **dict.fromkeys(("latency", "slowlog"), "slow"),
    **dict.fromkeys(("s3", "sftp"), "stores"),
    "group": "groups",
    **dict.fromkeys(("pytest", "fakeredis"), "testing"),
}
# The topics that the help of a tool, or of one of its subcommands, points to.
RELATED: Final = {
    "serve": "directives security memory backups upgrade",
    "test-server": "directives testing",
    "config": "directives memory security",
    "backup": "stores backups",
    "restore": "recovery stores backups migrating",
    "compare": "stores",
    "browse": "stores",
    "doctor": "slow recovery",
    "quorum": "groups",
    "standby": "sites",
    "failover": "upgrade",
    "cluster rolling": "upgrade",
    "acl": "security",
}


def pointers(subcommand: str, connects: bool) -> Section:
    related = RELATED.get(subcommand) or RELATED.get(subcommand.split()[0], "")
    names = [*(("targets", "connection") if connects else ()), *related.split()]
    return Section("more help", rows=[(f"gossamer help {name}", TOPICS[name]) for name in names])


def paragraphs_of(topic: str) -> list[Section]:
    from importlib.resources import files

    folder = files("gossamer.cli.help") / "texts"
    sections = []
    for paragraph in (folder / f"{topic}.txt").read_text("utf-8").split("\n\n"):
        text, *lines = paragraph.rstrip().split("\n  ")
        sections.append(Section(text=text.replace("\n", " "), lines=lines))
    return sections
