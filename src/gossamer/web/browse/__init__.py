"""The page of `gossamer browse`: one module of routes, and one script in static/, for each view."""
