"""One operation of the API as a value: the routes and the OpenAPI page are both made from these.
Pure.

The law of this file: a resource file lists its operations once; what is not listed is neither
served nor documented.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any

from quorate.hosts.roles import Role

SAFE = frozenset({"GET", "HEAD", "OPTIONS"})
PARAMETER = re.compile(r"\{(\w+)(\+?)\}")
TEXT = {"": "[^/]+", "+": r"[\s\S]+"}

Handler = Callable[[Any], Awaitable[Any]]
"""async (aiohttp request) -> aiohttp response"""


@dataclass(frozen=True, slots=True)
class Parameter:
    """One parameter of an operation; `where` is `query`, `path` or `header`."""

    name: str
    about: str
    where: str = "query"
    type: str = "string"
    default: Any = None


@dataclass(frozen=True, slots=True)
class Operation:
    """One method on one path. A path parameter written `{key+}` takes slashes too."""

    method: str
    path: str
    handler: Handler
    about: str
    parameters: tuple[Parameter, ...] = ()
    body: str | None = None
    """What the request body is, if there is one."""
    answer: str = "application/json"
    open: bool = False
    """Needs no token: probes."""
    events: bool = False
    """Also answers as server-sent events, to who accepts them."""
    stream: bool = False
    """Ends when the client goes, not by a deadline."""
    quiet: bool = False
    """Changes nothing that somebody may want to know of later: no line in the log."""
    problems: tuple[int, ...] = field(default=(503, 504))
    role: Role | None = None
    """Who may ask, where it is not `read` for GET and `operate` for all else."""

    @property
    def needs(self) -> Role:
        """The least role that may ask."""
        return self.role or ("read" if self.method in SAFE else "operate")

    @property
    def identifier(self) -> str:
        """The operation's id in the OpenAPI page: `put_v1_kv_key`."""
        words = "".join(c if c.isalnum() else " " for c in f"{self.method.lower()} {self.path}")
        return "_".join(words.split())

    @property
    def answers(self) -> tuple[str, ...]:
        """The content types it may answer with."""
        return (self.answer, "text/event-stream") if self.events else (self.answer,)

    @property
    def order(self) -> bool:
        """Whether it changes something."""
        return self.method not in SAFE and not self.quiet

    @property
    def taken(self) -> tuple[Parameter, ...]:
        """All that a request may say beside its body: whoever changes something may say it
        again."""
        return (*self.parameters, ONCE) if self.order else self.parameters

    @property
    def route(self) -> str:
        """The path as the router wants it: a parameter is any text at all, line ends and braces
        too; without a plus it ends at a slash."""
        return PARAMETER.sub(lambda found: f"{{{found[1]}:{TEXT[found[2]]}}}", self.path)


TIMEOUT = Parameter("timeout", "Deadline of the call in seconds", type="number", default=5)
ONCE = Parameter("Idempotency-Key", "The request id: what comes again is done once", where="header")
LEVEL = Parameter("level", "linearizable, or local: at once and possibly stale")
