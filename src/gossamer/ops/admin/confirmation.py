"""Shows what an administration tool is about to change, and asks for consent."""

from __future__ import annotations

from gossamer.ops.common.session import Session


def confirm_plan(session: Session, description: str) -> bool:
    """Show the plan. Returns whether the user agrees; always False in a dry run."""
    session.print_line(f">>> {description}")
    session.document["plan"] = description
    return not session.options.dry_run and session.accepts("Proceed?")


def unconfirmed_status(session: Session) -> int:
    """The exit status of a run that ends because `confirm_plan` has returned False."""
    return 0 if session.options.dry_run else 1
