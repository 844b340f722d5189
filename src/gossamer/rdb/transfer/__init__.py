"""Moves keys between files and servers while their values stay encoded."""
