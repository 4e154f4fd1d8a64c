"""Bugs that are injected into hosts, to show that the simulator and the live tests detect them."""
