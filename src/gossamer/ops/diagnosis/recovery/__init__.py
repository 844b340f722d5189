"""The steps of a plan that save a copy of the data or change a role."""
