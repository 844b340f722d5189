"""The data path that the tools share: reading and writing data sets."""
