"""The log of a host's events."""
