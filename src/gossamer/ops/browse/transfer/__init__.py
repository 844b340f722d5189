"""Export, import, and recovery from a backup."""
