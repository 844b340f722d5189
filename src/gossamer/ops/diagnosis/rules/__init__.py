"""The rules, each beside the kinds of its findings. `registry.py` imports every module of this package."""
