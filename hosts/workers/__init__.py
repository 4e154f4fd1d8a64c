"""What the background work of agents, runs, queues and topics has in common."""
