"""Overload of agents, links, stores and the Raft group, in virtual time."""
