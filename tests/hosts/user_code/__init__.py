"""Tests of the definitions that agents, runs, queues and topics share."""
