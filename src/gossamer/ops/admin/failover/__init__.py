"""`gossamer failover`: makes another server the primary, without losing a write.

Each topology inspects its servers and gives plans (`plan.py`), which `runner.py` confirms, runs and reports. The
servers do the failover themselves (FAILOVER, CLUSTER FAILOVER, SENTINEL FAILOVER). The tool then makes the other
replicas follow the new primary, and has each server write its new role to its configuration file.

A run first finishes what an interrupted one has left. If the roles are already as requested, nothing happens, so the
same command can be repeated.
"""
