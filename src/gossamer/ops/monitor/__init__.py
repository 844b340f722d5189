"""`gossamer stat`: sampling, alerts, metrics and the terminal view."""
