"""Builds, starts and stops a host's agents, runs, queues and topics."""
