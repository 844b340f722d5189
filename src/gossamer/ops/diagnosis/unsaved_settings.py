"""Adapts the doctor's advice to servers without a configuration file, on which `gossamer config set` cannot save."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from gossamer.config.shared import is_shared
from gossamer.ops.diagnosis.legacy_risk import Risk
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.sampling.samples import SENTINEL, NodeSample

CONFIG_SET: Final = re.compile(r"(?<=gossamer\sconfig\sset\s)[^`]+")
REMINDER: Final = (
    "A server without a configuration file also needs it on its command line, for its next start"
)


def adapted(text: str, where: str, nodes: Sequence[NodeSample]) -> str:
    """`where` names a system, or some of its servers."""
    if not CONFIG_SET.search(text):
        return text
    systems = {node.system for node in nodes if where.partition(", ")[0] in (node.address, node.system)}
    without_file = [
        node
        for node in nodes
        if node.system in systems and node.role != SENTINEL and node.fields.get("config_file") == ""
    ]

    def with_option(arguments: re.Match[str]) -> str:
        group_keeps_it = all(map(is_shared, arguments[0].split()[1::2]))
        is_saved = all(group_keeps_it and node.status.quorum.has_member_key for node in without_file)
        return arguments[0] if is_saved else f"{arguments[0]} --allow-unsaved"

    return CONFIG_SET.sub(with_option, text)


def adapted_risk(risk: Risk, nodes: Sequence[NodeSample]) -> Risk:
    remedy = adapted(risk.remedy, risk.where, nodes)
    return risk if remedy == risk.remedy else replace(risk, remedy=f"{remedy.rstrip('.')}. {REMINDER}.")


def adapted_step(step: Step, where: str, nodes: Sequence[NodeSample]) -> Step:
    if step.command is None or adapted(str(step.command), where, nodes) == str(step.command):
        return step
    return replace(step, action=step.command.with_arguments("--allow-unsaved"))
