"""The data access of `gossamer browse`. It is independent of HTTP; its results can be serialized as JSON."""
