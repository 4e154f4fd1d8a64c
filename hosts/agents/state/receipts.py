"""`TurnReceipt`, which the writes of an agent return."""

from quorate.consistency.guarantees.tokens import Past
from quorate.consistency.store.receipts import TokenIssuer
from quorate.core.calls.public_api import PublicApi
from quorate.core.errors import UsageError


class TurnReceipt(PublicApi):
    """The receipt that all writes of one turn share. It is filled in when the turn commits."""

    _quorate_hidden = "minting past"

    committed = False
    """Whether the turn has been committed."""
    asked = ""
    """The strongest level that a write of the turn requested."""
    level = ""
    """The weakest level among the turn's writes: `strong`, `session`, `eventual` or `crdt`. A turn
    with a weaker level may still include strong writes, and then has an `index`.
    """
    term: int | None = None
    index: int | None = None
    """The Raft log index of the strong writes, or None if there were none."""
    turn = 0
    """The number of the turn, if it has local updates."""
    durable = False
    """Whether the local updates are on the disks of `replicas`. Strong writes always are
    durable.
    """
    replicas: tuple[str, ...] = ()
    """The hosts that were known to have the whole turn when it was committed."""
    past: Past = Past({})
    """What a session must have seen to see this turn."""

    def __init__(self, minting: TokenIssuer, epoch: int) -> None:
        self.minting = minting
        self.epoch = epoch
        """The epoch of the activation that ran the turn."""

    @property
    def token(self) -> bytes:
        """A session token that covers the turn.

        Raises:
            UsageError: The turn has not been committed yet.
        """
        if not self.committed:
            raise UsageError("the turn has not been committed, so its token is not available yet")
        return self.minting.token(self.past)

    def __repr__(self) -> str:
        if not self.committed:
            return "<TurnReceipt of a running turn>"
        where = "" if self.index is None else f", term={self.term}, index={self.index}"
        held = "durable" if self.durable else "in memory"
        return (
            f"<TurnReceipt {self.level}{where}, turn {self.turn}, {held} at "
            f"{', '.join(self.replicas)}, epoch {self.epoch}>"
        )
