"""How a host forms or joins its group, and catches up with it."""
