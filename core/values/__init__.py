"""Users' values: their checks, their encoding, and their conversion to and from types."""
