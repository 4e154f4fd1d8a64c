"""Chaos tests of plain PySyncObj, as a positive control for the checkers."""
