"""The build of the compiled modules; docs/design/build.md describes it.

Nothing here imports gossamer, which may be half changed: its sources are read as text.
"""
