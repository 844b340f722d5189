"""Hooks for PyInstaller, which finds them through the entry point `pyinstaller40`."""

import os


def hook_directories() -> list[str]:
    return [os.path.dirname(__file__)]
