"""Builds the `gossamer config set` commands that steps recommend."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from gossamer.config.shared import is_shared
from gossamer.ops.common.commands import Command, tool_command
from gossamer.ops.sampling.samples import SENTINEL, NodeSample, Sample

ALLOW_UNSAVED: Final = "--allow-unsaved"


def config_set_command(sample: Sample, node: NodeSample, *words: object) -> Command:
    """The command that changes settings on all servers of a system, through `node`.

    `words` are names and values in turn, and then any options. The tool refuses a change that a server cannot save,
    so the command allows that if the sample shows such a server.
    """
    command = tool_command("config set", node.address, *words)
    if unsaved_servers(sample, node.system, *words):
        return command.with_arguments(ALLOW_UNSAVED)
    return command


def setting_names(words: Sequence[object]) -> list[str]:
    """The names among names and values in turn, which options may follow."""
    return [str(word) for word in words[::2] if not str(word).startswith("--")]


def unsaved_servers(sample: Sample, system: str, *words: object) -> list[NodeSample]:
    """The servers that would lose these settings in a restart: neither a file nor their group keeps them."""
    are_shared = all(map(is_shared, setting_names(words)))
    return [
        node
        for node in sample.nodes
        if node.system == system and node.role != SENTINEL and node.fields.get("config_file") == ""
        if not (are_shared and node.status.quorum.has_member_key)
    ]
