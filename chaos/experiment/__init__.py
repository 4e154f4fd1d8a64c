"""Experiments that users describe in a file: the format, the runners and the expectations."""
