"""Cluster-wide rate limits and circuit breakers, which need no round trip for most calls."""
