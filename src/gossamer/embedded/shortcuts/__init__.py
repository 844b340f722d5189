"""Shortcuts through redis-py's client, pool and parser, which otherwise cost several times as much as the server.

Each takes only the ordinary case, and leaves any other to the library. Must not know the store.
None of this is imported unless client_internals.py allows shortcuts.
"""
