"""Generated durable programs, run under faults in virtual time: `quorate chaos programs`."""
