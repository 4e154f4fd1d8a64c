"""Tests of state layers, mainly the cache."""
