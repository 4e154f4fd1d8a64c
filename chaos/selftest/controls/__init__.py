"""Positive controls: unpatched PySyncObj, in which the checkers must find lost data."""
