"""`gossamer failover`, `quorum`, `config` and `keys`."""
