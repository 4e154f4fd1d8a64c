"""Runs of durable methods, in virtual time."""
