"""Asks the servers of a system at intervals, and keeps their answers as samples. Must not know what is wrong."""
