"""Changes to keys, each checked against what the page showed."""
