"""Detects and survives stalls of the event loop and suspensions of the process."""
