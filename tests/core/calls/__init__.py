"""Tests of `core/calls`."""
