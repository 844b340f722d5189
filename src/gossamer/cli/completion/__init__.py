"""Completion for bash, zsh and fish, from the declarations of the subcommands.

The libraries for this (argcomplete, shtab) read one argparse parser for the whole program. Here `serve`, `cli` and
`cluster` have the syntax of other programs, which argparse cannot express, and only the tool in use is imported.
"""
