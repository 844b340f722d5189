"""`gossamer doctor`."""
