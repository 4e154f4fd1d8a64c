"""The subject `order`: messages of every kind keep the order in which they were sent."""
