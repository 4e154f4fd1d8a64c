"""The subject `agents`: the lifecycle, messages, leases and moves of named agents."""
