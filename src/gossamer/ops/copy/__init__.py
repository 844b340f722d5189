"""The live copy: `gossamer restore --follow`, and the base of `gossamer standby`."""
