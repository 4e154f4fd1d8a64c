"""The errors of the test harness itself, as opposed to those of the system under test."""

from quorate.core.errors import QuorateError


class LabError(QuorateError):
    """The test harness failed, for example because a host did not start or a port was taken."""


class ChildFailed(LabError):
    """A child process exited, rejected a command, or did not answer in time."""
