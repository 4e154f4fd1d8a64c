"""Containers that know nothing of the cluster."""
