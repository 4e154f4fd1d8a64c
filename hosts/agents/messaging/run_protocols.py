"""What messaging needs from `runs/`, which is built on it and cannot be imported here."""

from typing import Any, Protocol

from quorate.core.calls.caller import Caller
from quorate.core.errors import RunStarted
from quorate.hosts.agents.messaging.proxy_types import Args, Named


class StartedRuns(Protocol):
    """Follows the run that a call of a durable method started: see `Runs`."""

    def known(self, id_: str, options: dict[str, Any] | None) -> Any: ...
    async def answer_of(self, started: RunStarted, options: dict[str, Any] | None) -> Any: ...


class RecordingCaller(Caller):
    """A body or a step, whose run records calls. `to` is a `To`, and the defaults record none."""

    __slots__ = ()

    def invoke(self, to: Any, args: Args, kwargs: Named, declared: Any, *, detached: bool) -> Any:
        """Return the `Invocation` of a call that may start a child run."""
        raise NotImplementedError

    def awaits_in_step(self, options: Named | None) -> bool:
        """Return whether an awaited call goes through `invoke` although it starts no child."""
        return False

    def name_ask(self, to: Any, args: Args, kwargs: Named) -> tuple[Named | None, Any]:
        """Name a plain ask. Return its options, or the recorded ask that has been sent."""
        return to.options, None

    def record_ask(self, to: Any, args: Args, kwargs: Named, *, durable: bool) -> Any:
        """Send a `proxy.ask` once and return its `AskHandle`, or return None."""
        return None

    def record_tell(self, to: Any, args: Args, kwargs: Named, *, durable: bool) -> bool:
        """Send a tell as a record of the journal, and return whether that has happened."""
        return False

    def ask_options(
        self, agent: str, method: str, args: Args, kwargs: Named, options: Named
    ) -> Named:
        """Return the options of an ask. One that names `exactly_once` waits for its answer."""
        return options

    def note_delay(self, error: Exception) -> None:
        """Show why a call is being repeated."""
