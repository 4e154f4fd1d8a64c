"""Runs chaos tests: starts the cluster and load, injects faults, and writes the verdict."""
