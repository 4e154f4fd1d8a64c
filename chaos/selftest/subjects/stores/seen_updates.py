"""Which updates the stored state of a key has seen."""

from quorate.chaos.selftest.subjects.stores.history import Edit, Vector
from quorate.consistency.replica.states import KeyState, RegisterState

LAST_WINS = ("last",)


def covers(state: KeyState, made: Edit) -> bool:
    """Return whether the key's state has seen the update, or wins over it by last-writer-wins."""
    actor, seq = made.dot
    if not isinstance(state, RegisterState):
        return state.crdt.context.contains(actor, seq)
    if state.context.get(actor, 0) >= seq:
        return True
    winner = state.winner
    if made.store not in LAST_WINS or winner is None:
        return False
    return (winner.stamp, winner.actor, winner.seq) > (made.stamp, actor, seq)


def context_of(state: KeyState) -> Vector:
    """Return the highest sequence number of each actor that the key's state has seen."""
    if isinstance(state, RegisterState):
        return dict(state.context)
    context = state.crdt.context
    return {actor: context.high(actor) for actor in context.actors()}
