"""The data access of `gossamer browse`. Nothing here knows HTTP; results are values for JSON."""
