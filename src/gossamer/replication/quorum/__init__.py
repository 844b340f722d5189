"""`durability quorum`: writes are acknowledged by a majority of a shard, and a new primary has all of them."""
