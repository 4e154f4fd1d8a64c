"""Named agents (actors): placement, messaging, state, reminders and supervision.

An outgoing call passes through `proxy.py`, `calls.py`, `routing.py` and `envelope_batcher.py` in
`messaging/`. The agent's host handles it in `messaging/inbox.py`, `activation/turn_runner.py` and
`state/commit.py`. `engine.py` and `components.py` assemble the components. The clock, the random
generator, the connections and the Raft group are passed in, so everything also runs in the
simulator.

`docs/reference/agents.md` states the guarantees. `docs/internals/architecture.md` walks through a
call, a move and a failover.
"""
