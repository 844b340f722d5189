"""Replaces the tools' own sentences with nonsense, so that a test can show that no decision depends on them."""

import re
import string
from contextlib import ExitStack, contextmanager
from unittest import mock

from gossamer.ops.diagnosis.actions import Condition
from gossamer.ops.diagnosis.finding import Finding
from gossamer.ops.diagnosis.steps import Step

# Equal sentences stay equal and different ones stay different, and scrambling twice changes nothing more.
PLAIN = string.ascii_letters + string.digits + " .,:;"
NONSENSE = str.maketrans(PLAIN, "".join(chr(0x4E00 + index) for index in range(len(PLAIN))))
QUOTED_COMMAND = re.compile("(`[^`]*`)")
SENTENCES = {Finding: ("text", "why", "who"), Step: ("text", "loses"), Condition: ("text",)}


def scramble(text):
    """The text without any of its letters, digits and spaces, except in the commands in backticks."""
    parts = QUOTED_COMMAND.split(text)
    return "".join(part if index % 2 else part.translate(NONSENSE) for index, part in enumerate(parts))


def scrambling_fields(sort, names):
    """A patch by which every new instance of a class has these attributes scrambled."""
    initialize = sort.__init__

    def initialize_scrambled(self, *arguments, **keywords):
        initialize(self, *arguments, **keywords)
        for name in names:
            object.__setattr__(self, name, scramble(getattr(self, name)))

    return mock.patch.object(sort, "__init__", initialize_scrambled)


@contextmanager
def scrambled_messages():
    with ExitStack() as stack:
        for sort, names in SENTENCES.items():
            stack.enter_context(scrambling_fields(sort, names))
        yield
