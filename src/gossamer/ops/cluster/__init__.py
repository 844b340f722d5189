"""`gossamer cluster`: create, check, fix, reshard and join clusters."""
