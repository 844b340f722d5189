"""Readers of serialization formats. They execute nothing, and their work is bounded."""
