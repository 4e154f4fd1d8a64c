"""Executes the body of a run so that it takes the same path live and on replay."""
