"""Tests of the table of operations."""
