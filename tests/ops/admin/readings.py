"""What the doctor and the monitor say about one server."""

import json

from gossamer.ops.common.targets import parse_target
from gossamer.ops.sampling.monitor import Monitor
from gossamer.ops.screens.readings import Readings
from support.tools.data_path import at
from support.tools.manager import run_tool


def findings(server):
    found = json.loads(run_tool(["doctor", at(server), "--json"])[1])["findings"]
    return {each["kind"]: each for each in found}


def reading_of(server):
    monitor = Monitor([parse_target(at(server))], timeout_s=30)
    try:
        return Readings().add_sample(monitor.poll())
    finally:
        monitor.close()
