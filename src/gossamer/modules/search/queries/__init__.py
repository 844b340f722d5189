"""Parses, plans, runs and scores a query."""
