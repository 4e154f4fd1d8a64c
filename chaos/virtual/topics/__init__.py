"""Topics under trouble: in order, and none missed."""
