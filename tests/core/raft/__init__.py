"""Tests of `core/raft`."""
