"""The errors that end a tool's job with one line."""


class DataError(Exception):
    """A job cannot continue; the message names the cause."""


class NeedsOperator(Exception):
    """A base class of the errors that do not pass by themselves; see stalls.py."""
