"""The one test operator: follows the steps of `gossamer doctor --json` without reading their sentences.

A command is typed exactly as it is printed. Any other step is performed from its `action`, and a step is skipped if its
`condition` does not hold. Subclasses say how to reach the servers: `plans.py` for processes, and `sim/tools/doctor.py`.
"""

import re
import shlex

SHELL_VARIABLE = re.compile(r"\$\{(\w+):\?\}")
# The conditions under which the doctor has mistaken which servers belong together, which is ahead, or their addresses.
UNUSUAL = {"foreign-primary", "lacks-tls", "newer-aof", "primary-moved", "replaced", "separate"}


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

    def type(self, command):
        """Run a printed command. Returns whether the plan continues."""
        raise NotImplementedError
