"""Atomic slot migration: the transfer of the keys (jobs.py) and the change of owner (handover.py)."""
