"""Topics: messages in one order, for watches, groups of watches, and methods of agents."""
