"""Keeps the tests, and the Python processes that they start, on loopback."""
