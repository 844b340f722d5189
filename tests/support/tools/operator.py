"""The one test operator: follows the steps of `gossamer doctor --json` without reading their sentences.

A command is typed exactly as it is printed. Any other step is performed from its `action`, and a step is skipped if its
`condition` does not hold. Subclasses say how to reach the servers: `plans.py` for processes, and `sim/tools/doctor.py`.
"""

import re
import shlex

SHELL_VARIABLE = re.compile(r"\$\{(\w+):\?\}")
# The conditions under which the doctor has mistaken which servers belong together.
UNUSUAL = {"foreign-primary", "new-primary", "primary-moved", "replaced", "separate"}


def shell_words(command, values=None):
    """The arguments that `gossamer` gets if a printed command is pasted into a shell.

    `values` has the shell's variables, and the words such as SIZE that the user replaces. As in a shell, a variable
    that is not set is an error.
    """
    values = values or {}
    program, *words = shlex.split(command)
    assert program == "gossamer", command
    return [SHELL_VARIABLE.sub(lambda found: values[found[1]], values.get(word, word)) for word in words]


class Operator:
    """The method for an action has its name and takes its fields. That for a condition has the prefix `holds_`.

    Servers are passed as addresses. An action's method returns False if the rest of the plan is to be left.
    """

    true_conditions = frozenset()  # those of UNUSUAL that hold

    def perform(self, step):
        """Returns whether the plan continues."""
        step = typed_legacy(step)  # TRANSITIONAL
        if step["condition"] and not self.holds(step["condition"]):
            return True
        if step["command"]:
            return self.type(step["command"])
        fields = dict(step["action"])
        return getattr(self, fields.pop("name").replace("-", "_"))(**fields) is not False

    def holds(self, condition):
        """A condition that the operator knows nothing about holds, so that its step is tried."""
        if condition["name"] in UNUSUAL:
            return condition["name"] in self.true_conditions
        decide = getattr(self, "holds_" + condition["name"].replace("-", "_"), None)
        return decide is None or decide(*condition["servers"])

    def holds_no_newer_files(self, *servers):
        return not self.holds_newer_files(*servers)

    def type(self, command):
        """Run a printed command. Returns whether the plan continues."""
        raise NotImplementedError


def typed_legacy(step):
    """TRANSITIONAL: the action and the condition of a step whose rule gives none yet."""
    text, at = step["text"], r"([\d.]+:\d+)"
    condition, action = step["condition"], step["action"]
    for pattern, name in {
        "If .* gone": "data-gone" if re.match("all ", step["loses"]) else "gone",
        f"If {at} has lost keys": "lost-keys",
        "Unless .* a switch to another system": "no-switch",
        ".*still wrote data to its files": "newer-files",
        "Unless you have restored": "no-later-copy",
        "If .* has a running replica": "unseen-replica",
    }.items():
        if not condition and re.match(pattern, text):
            condition = {"name": name, "servers": []}
    for pattern, make in {
        f"Stop {at}": lambda a: {"name": "stop", "servers": [a]},
        rf"Start ((?:[\d.]+:\d+(?:, )?)+)(?: as a replica of {at})?": lambda a, b: {"name": "start", "servers": a.strip(", ").split(", "), "replica_of": b or "", "is_empty": False},
        f".*[Ss]tart an empty server at {at}(?: as a replica of {at})?": lambda a, b: {"name": "start", "servers": [a], "replica_of": b or "", "is_empty": True},
        f"Copy the data directory of {at}": lambda a: {"name": "copy-directory", "server": a},
        rf"Copy the RDB file of {at} to (\S+\.rdb)": lambda a, b: {"name": "copy-snapshot", "server": a, "file": b},
        f"Wait until {at} is replaced": lambda a: {"name": "await-failover", "server": a},
        f"Wait until {at} is in sync": lambda a: {"name": "await-sync", "server": a},
        f"Make that change in the configuration files of {at}": lambda a: {"name": "edit-configuration", "server": a, "directive": "", "value": ""},
        "Run the doctor|If .* has a running replica": lambda: {"name": "run-doctor"},
        "": lambda: {"name": "task", "task": text, "server": ""},
    }.items():  # fmt: skip
        if not action and not step["command"] and (found := re.match(pattern, text)):
            action = make(*found.groups())
    return step | {"condition": condition, "action": action}
