"""The compression of RDB strings and of whole files."""
