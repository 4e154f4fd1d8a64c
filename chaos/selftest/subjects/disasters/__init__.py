"""Recover, restore and in-place rollback, with every feature in use."""
