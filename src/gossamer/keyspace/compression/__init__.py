"""Keeps values compressed in memory, for `value-compression` and `list-compress-depth`."""
