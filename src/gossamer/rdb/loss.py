"""A kind of data that a conversion or a job leaves behind. Notes and the differences of a comparison use it too."""

from typing import final


@final
class Loss:
    """A kind of loss, with an optional detail such as a server's reason.

    Each kind is a constant beside the code that finds it. Code compares with those constants: `loss == LOST_MISSING`,
    or `loss.kind() == LOST_LIBRARY` for any detail. `str(loss)` is only for people, and for JSON's `what`.
    """

    def __init__(self, summary: str, detail: str = "", lacks_permission: bool = False) -> None:
        self._summary: str = summary  # in the plural, so that a count can precede it
        self.detail: str = detail
        self.lacks_permission: bool = lacks_permission  # the detail is a refusal by the target's ACL

    def because(self, detail: str, lacks_permission: bool = False) -> Loss:
        return Loss(self._summary, detail, lacks_permission)

    def kind(self) -> Loss:
        """The same without its detail."""
        return Loss(self._summary) if self.detail else self

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Loss) and self._summary == other._summary and self.detail == other.detail

    def __hash__(self) -> int:
        return hash(self._summary)

    def __str__(self) -> str:
        return f"{self._summary} ({self.detail})" if self.detail else self._summary

    def __repr__(self) -> str:
        return f"<Loss: {self.__str__()}>"
