"""The data structures of an index, and how they follow the keys."""
