"""Limits and breakers: one for the cluster, decided in each process without asking per call."""
