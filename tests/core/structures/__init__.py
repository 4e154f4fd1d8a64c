"""Tests of `core/structures`."""
