"""What the tools compute from a snapshot: sizes, sums, digests and text."""
