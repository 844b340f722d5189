"""What a run of a subcommand has to report: its JSON result, its errors, and a question that was not confirmed.

The tools fill it in, and `cli/runner.py` prints it. A tool that knows how far it got when Ctrl-C or an error ends it
says so in a note on the exception (`add_note`), in whole sentences.
"""

from __future__ import annotations

from gossamer.ops.common.console import ask
from gossamer.ops.common.errors import ToolError, cause_of, hint_of
from gossamer.ops.common.targets import Target

Document = dict[str, object]
ERRORS_KEPT = 20  # `cluster join` runs for months


class Outcome:
    def __init__(self) -> None:
        self.document: Document = {}
        self.entries: list[Document] | None = None  # a result that is a list; it replaces the document
        self.errors: list[ToolError] = []  # those that the tool has printed itself, because it continued
        self.unconfirmed = ""  # why the last question was not confirmed
        self.targets: list[Target] = []  # those that the user has named

    def record_error(self, text: str, error: BaseException | None = None) -> None:
        """Keep a message that the tool has printed, with the cause of the error that it describes."""
        self.errors = [*self.errors, ToolError(text, cause_of(error), hint_of(error))][-ERRORS_KEPT:]

    def confirm(self, question: str, accepted: tuple[str, ...] = ("yes",)) -> bool:
        answer = ask(question)
        if answer is None:
            self.unconfirmed = "standard input has no answer"
        else:
            self.unconfirmed = "" if answer.lower() in accepted else "the answer was not 'yes'"
        return not self.unconfirmed
