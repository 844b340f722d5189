"""`gossamer backup` and `gossamer restore`."""
