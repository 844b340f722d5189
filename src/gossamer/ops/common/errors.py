"""The error that ends a tool's job with one line."""


class DataError(Exception):
    """A job cannot continue; the message names the cause."""
