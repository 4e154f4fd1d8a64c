"""Tests of experiments from a file."""
