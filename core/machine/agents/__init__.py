"""The agents of the state machine: their bindings to hosts, owners and fenced commits."""
