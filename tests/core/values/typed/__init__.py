"""Typed values: each one arrives equal or is refused."""
