"""Which servers make up a system while a tool runs."""
