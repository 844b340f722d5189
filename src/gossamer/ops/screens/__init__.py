"""`gossamer stat`: rates, charts, the timeline, metrics and the terminal view."""
