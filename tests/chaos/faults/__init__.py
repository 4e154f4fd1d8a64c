"""Tests of the model of faults."""
