"""The attempts of a consumer group at one message. Pure.

An attempt is counted by the transaction that hands the message out, so a consumer that dies has
been counted already. The count is taken back if the consumer never saw the message. A prefetched
message is claimed with no attempts, and is counted by the first round after its handler starts.
"""

from typing import Any, Final, NamedTuple

from quorate.core.calls.retry import Retry, backoff_s
from quorate.core.calls.retry_policy import after_failure
from quorate.hosts.agents.model.named_tuples import from_fields
from quorate.hosts.topics.rows import Row
from quorate.hosts.user_code.failures import failure_text

RETRY: Final = Retry(8)
WHY_CHARS_MAX: Final = 500
HOST_LOST: Final = "the host of its consumer died or froze"


class Claim(NamedTuple):
    """A message that a consumer group has started and not finished."""

    position: int
    lease: int = 0
    """The session lease of the consumer's host or client, or 0 while the message waits."""
    attempts: int = 0
    """Includes the attempt in progress."""
    due_ms: int = 0
    is_suspect: bool = False
    """A host died while it had the message, so further attempts run alone."""


class FailedAttempt(NamedTuple):
    """An attempt that failed on this host. `cause` is text if the consumer reported no error."""

    cause: BaseException | str
    retry: Retry
    row: Row
    trace: str = ""
    """The traceback, if the consumer is in another process."""

    @property
    def error(self) -> Exception | None:
        """The error that decides about a retry, if the consumer reported one."""
        if isinstance(self.cause, str):
            return None
        # A handler's own CancelledError, for example, is retried like an ordinary error.
        return self.cause if isinstance(self.cause, Exception) else RuntimeError(self.why)

    @property
    def why(self) -> str:
        cause = self.cause
        text = cause if isinstance(cause, str) else failure_text(cause)
        return text[:WHY_CHARS_MAX].encode(errors="backslashreplace").decode()


def read_claim(plain: list[Any]) -> Claim:
    return from_fields(Claim, plain)


def handed_back(claim: Claim) -> Claim:
    """Return the claim of a message whose attempt does not count."""
    return claim._replace(lease=0, attempts=max(0, claim.attempts - 1), due_ms=0)


def failed(claim: Claim, failure: FailedAttempt, now_ms: int, jitter: float) -> Claim | None:
    """Return the claim after a failed attempt, or None if the message becomes a dead letter."""
    if (error := failure.error) is None:  # no error class to compare with `Retry.on`
        has_more = claim.attempts < failure.retry.tries
        return _backed_off(claim, failure.retry, now_ms, jitter) if has_more else None
    attempts, wait_s = after_failure(error, claim.attempts - 1, failure.retry, jitter)
    if wait_s is None:
        return None
    return claim._replace(lease=0, attempts=attempts, due_ms=now_ms + int(wait_s * 1000))


def taken_over(claim: Claim, retry: Retry, now_ms: int, jitter: float) -> Claim | None:
    """Return the claim after its host was lost, or None if the message becomes a dead letter.

    Another message may have killed the host, so only an attempt that ran alone can be the last.
    """
    if not claim.attempts:  # prefetched: it may have started, but nothing records that
        return claim._replace(lease=0, is_suspect=True)
    if claim.is_suspect and claim.attempts >= retry.tries:
        return None
    return _backed_off(claim, retry, now_ms, jitter)._replace(is_suspect=True)


def _backed_off(claim: Claim, retry: Retry, now_ms: int, jitter: float) -> Claim:
    wait_s = backoff_s(claim.attempts, retry.delay, retry.delay_max, jitter)
    return claim._replace(lease=0, due_ms=now_ms + int(wait_s * 1000))
