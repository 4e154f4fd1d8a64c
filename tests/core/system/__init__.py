"""Tests of `core/system`."""
