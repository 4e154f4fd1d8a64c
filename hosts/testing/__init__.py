"""Clusters of several hosts in one process, for tests and examples."""
