"""Turns text into terms, for documents and for queries."""
