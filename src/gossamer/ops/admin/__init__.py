"""`gossamer doctor`, `failover`, `config`, `keys` and `acl`."""
