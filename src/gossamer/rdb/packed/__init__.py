"""Listpacks and their predecessors inside RDB values: validation, measurement and conversion."""
