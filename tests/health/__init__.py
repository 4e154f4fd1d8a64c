"""Health, in virtual time."""
