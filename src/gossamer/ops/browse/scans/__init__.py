"""The key list: scans, their filters and their memory report."""
