"""A host's data folder."""
