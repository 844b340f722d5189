"""The codec of each value type. `rdb/registry.py` lists the types."""
