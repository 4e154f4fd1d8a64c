"""The default retry policy of deliveries, and the form in which a policy is stored."""

from typing import Final

from quorate.core.calls.retry import Retry, backoff_s
from quorate.core.errors import AgentError
from quorate.hosts.user_code.failures import text_of
from quorate.hosts.user_code.remote_errors import class_name

UNDELIVERED_FIRST_S: Final = 0.1
UNDELIVERED_MAX_S: Final = 5.0


class _OtherError(Exception):
    """Stands for a `Retry.on` class that the error is not an instance of."""


def undelivered_ms(times: int) -> int:
    """Return the wait after the cluster has prevented a delivery this many times in a row."""
    return round(1000 * backoff_s(times, UNDELIVERED_FIRST_S, UNDELIVERED_MAX_S))


def stored_retry(tries: int, delay_ms: int, max_ms: int, on: str, error: BaseException) -> Retry:
    """Return the `Retry` that `durable_message.retry_fields` stored, as it applies to `error`.

    The class is looked up among those of the error, so that a stored name never causes an import.
    """
    named = (one for one in type(error).__mro__ if class_name(one) in on.split())
    kind = next((one for one in named if issubclass(one, Exception)), _OtherError)
    return Retry(
        tries, delay=delay_ms / 1000, delay_max=max_ms / 1000, on=kind if on else Exception
    )


def describe_error(error: BaseException) -> str:
    """Return the class and the text of an error. The text of an `AgentError` includes its class."""
    text = text_of(error)
    return text if isinstance(error, AgentError) else f"{type(error).__name__}: {text}"
