"""Measures a host's disk space, keeps a reserve, and reclaims free pages."""
