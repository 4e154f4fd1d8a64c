"""Formats the results of operations as text for the command line."""
