"""valkey-search's syntax and replies, for Valkey's clients."""
