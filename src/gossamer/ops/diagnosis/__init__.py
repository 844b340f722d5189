"""Turns samples into findings and plans, for `doctor` and `stat`. Makes no connections."""
