"""Tests of `hosts/node`."""
