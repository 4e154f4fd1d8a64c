"""Connects the replicated stores to a host."""
