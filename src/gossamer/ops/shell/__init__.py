"""`gossamer cli`: the redis-cli compatible shell."""
