"""Builds the parts of a running host, and connects them."""
