"""Runs about limits, barriers, and locks that several hold."""
