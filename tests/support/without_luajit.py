"""`pytest -p support.without_luajit`: lupa as its wheels for macOS have it."""

import sys

sys.modules["lupa.luajit21"] = None
