"""The public API of agents (`Agent`, `host.agents`), and the requests that it sends to hosts."""
