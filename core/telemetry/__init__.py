"""Traces, logged errors and warnings."""
