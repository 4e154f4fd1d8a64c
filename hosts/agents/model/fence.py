"""`self.fence`: fencing tokens for an agent's side effects outside the cluster."""

from quorate.core.errors import Fenced
from quorate.hosts.agents.model.activation_protocol import ActivationProtocol


class Fence:
    """The fencing token of one activation of an agent.

    The token is the agent's epoch, which only grows. A resource that rejects tokens lower than the
    highest it has seen is safe from replaced instances of the agent. Fencing protects nothing
    unless the resource makes that comparison.
    """

    __slots__ = ("_activation",)

    def __init__(self, activation: ActivationProtocol) -> None:
        self._activation = activation

    @property
    def token(self) -> int:
        """The number to send with every request to an external resource."""
        return self._activation.epoch

    @property
    def holds(self) -> bool:
        """Whether this is still the agent's current activation, according to this host's clock."""
        return self._activation.holds

    def check(self) -> int:
        """Check that this activation is still current. Call it just before an external effect.

        Returns:
            The token.

        Raises:
            Fenced: This host can no longer be sure that it runs the agent.
        """
        activation = self._activation
        if not activation.holds:
            raise Fenced(
                f"agent {activation.name!r}, epoch {activation.epoch}: host "
                f"{activation.host_id!r} cannot be sure that it still runs the agent"
            )
        return activation.epoch

    def __int__(self) -> int:
        return self.token

    def __repr__(self) -> str:
        return f"<Fence {self.token}>"
