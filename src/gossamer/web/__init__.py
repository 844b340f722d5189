"""The browser pages of the tools: the monitor and the data browser."""
