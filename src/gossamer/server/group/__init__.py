"""Drives replication/group/, and forwards clients to the primary."""
