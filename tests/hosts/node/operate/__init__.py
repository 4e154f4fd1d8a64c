"""Logs, metrics, certificates, and the files for those who operate a cluster."""
