"""`group-members`: the members of a quorum group elect their own primary."""
