"""The declarations that the table consists of: operations, their commands and client calls."""

import re
from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping
from functools import cached_property
from typing import TYPE_CHECKING, Any, Literal, Self, get_type_hints

from msgspec import Struct

from quorate.core.errors import UsageError
from quorate.hosts.operations.fields import Empty, Field, Object, fields_of

if TYPE_CHECKING:
    from argparse import Namespace

    from quorate.hosts.settings.roles import Role

JSON, EVENTS, BINARY = "application/json", "text/event-stream", "application/octet-stream"
PARAMETER = re.compile(r"\{(\w+)(\+?)\}")
WAITING = frozenset({"timeout", "wait_for", "durable"})
"""Query parameters that only control what a request waits for. A retry may change them."""

APPLICATION_RESOURCES = (
    *("kv", "leases", "group", "store", "stores", "agents", "run", "runs", "queues", "jobs"),
    *("topic", "topics", "limits", "breakers", "names", "locks", "elections"),
)
"""The first words of the operations and client calls that leave the cluster itself unchanged."""

Transport = Literal["python", "client", "command"]
Handler = Callable[[Any, Any], Awaitable[Any]]
"""async (call, request) -> response"""


def default_role(name: str, *, writes: bool) -> Role:
    """Return the role that an operation or a client call needs, unless it declares another."""
    if not writes:
        return "read"
    return "application" if name.partition(".")[0] in APPLICATION_RESOURCES else "operate"


class Argument:
    """A command line argument that differs from what its field would give, or that has no field.

    `spelling` is written as in `Command`. `options` are passed to argparse's `add_argument`.
    """

    def __init__(self, spelling: str, **options: Any) -> None:
        self.spelling = spelling
        self.options = options


class Command:
    """A subcommand of `quorate` that calls an operation.

    Args:
        words: The command and its verb, such as "queue put".
        *arguments: The arguments. By default, required fields are positional and the others are
            options. A string lists fields as `name`, `name?`, `name*`, `--name` or `--flag:name`.
            It may also contain `--request-id`, and `--text`, which turns off the parsing of JSON.
            A tuple holds arguments that exclude each other.
        show: The text to print: a function of the JSON response and the arguments, or a format
            string over the fields of both. By default, each field of the response gets a line.
        about: The help text. Defaults to the operation's summary.
        prepare: Returns fields of the request that are computed from the arguments.
        defaults: Values of arguments and fields that the command line does not give.
        run: "module:function" in `hosts/cli`, for a command that is more than one request.
    """

    def __init__(
        self,
        words: str,
        *arguments: str | Argument | tuple[str | Argument, ...],
        show: str | Callable[[Any, Namespace], str] = "",
        about: str = "",
        prepare: Callable[[Namespace], Mapping[str, Any]] | None = None,
        defaults: Mapping[str, Any] | None = None,
        run: str = "",
    ) -> None:
        self.words = words
        self.name, _, self.verb = words.partition(" ")
        self.arguments = arguments
        self.show = show
        self.about = about
        self.prepare = prepare
        self.defaults = defaults or {}
        self.run = run


class ClientCall(Struct, frozen=True):
    """A call of the client protocol that has positional arguments and its own handler."""

    name: str
    writes: bool = False
    """Whether the call is audited, and has an unknown outcome if its answer is lost."""
    role: Role | None = None
    """The required role. See `default_role`."""
    handler: str = ""
    """The "module:function" in `hosts/server/rpc`. The default is the last word of the name,
    in the module that the resource names in `CLIENT_HANDLERS`."""


class Operation(Struct, dict=True):
    """One operation. Used as a decorator, it takes its handler, description and types from the
    function.
    """

    name: str
    route: str
    """The HTTP method and path. A parameter written as `{key+}` may contain slashes."""
    python: str = ""
    """The method of the host API that does the same, such as "Queue.put"."""
    client: str = ""
    """The positional client call that does the same. It inherits `role` and `writes`, unless a
    `ClientCall` declares it."""
    command: Command | tuple[Command, ...] = ()
    missing: Mapping[Transport, str] = {}
    """The reason for each transport that lacks this operation."""

    role: Role | None = None
    """The required role. See `default_role`."""
    audited: bool = True
    """False for a routine write, which is omitted from the audit log and takes no request ID."""
    needs_majority: bool = True
    """False if the operation can write on a host that cannot reach a majority."""
    waits: bool = True
    """False if the host answers from its own state, so that no timeout is documented."""
    timeout_s: float | None = None
    """The default timeout, if it is not the usual one of the transport."""

    statuses: tuple[int, ...] = (200,)
    """The statuses of successful responses. A handler's response has the first."""
    tag: str = ""
    """The OpenAPI tag. The default is the name of the resource's module."""
    open: bool = False
    """Whether the operation is served without a token, as probes are."""
    strict: bool = True
    """False if unknown query parameters are ignored."""
    refuses_body: bool = False
    """True if a body is an error instead of being ignored, because it may be meant as a filter."""
    http: str = ""
    """The "module:function" in `hosts/server`, if HTTP needs a handler of its own. That handler is
    called with the aiohttp request, the call and the parsed request."""
    content_type: str = JSON
    events: Mapping[str, Any] | None = None
    """The type of each server-sent event. With a JSON `content_type`, `Accept` selects events."""
    stream: bool = False
    """Whether the response lasts until the client disconnects, without a deadline."""
    reads_timeout: bool = True
    """False for a stream that has no use for a timeout, and so ignores an invalid one."""

    about: str = ""
    """The summary in the first paragraph, followed by the description."""
    request: type[Struct] | None = None
    response: Any = None
    """The type of the response. Needed if the handler returns a dict of that shape."""
    handler: Handler | None = None

    def __call__(self, handler: Handler) -> Self:
        self.handler = handler
        self.about = self.about or handler.__doc__ or ""
        return self

    @property
    def method(self) -> str:
        return self.route.partition(" ")[0]

    @property
    def path(self) -> str:
        return self.route.partition(" ")[2]

    @property
    def writes(self) -> bool:
        return self.method != "GET"

    @cached_property
    def needs(self) -> Role:
        """The lowest role that may call this operation."""
        return self.role or default_role(self.name, writes=self.writes)

    @property
    def identifier(self) -> str:
        """The OpenAPI operation ID, such as `put_v1_kv_key`."""
        return "_".join(re.findall("[a-z0-9]+", self.route.lower()))

    @cached_property
    def is_audited(self) -> bool:
        """Whether this is a write that goes into the audit log and takes a request ID."""
        return self.writes and self.audited

    @cached_property
    def fields_in(self) -> Mapping[str, dict[str, Field]]:
        """The fields by where they travel, and then by name."""
        places = defaultdict[str, dict[str, Field]](dict)
        for field in self.fields:
            places[field.where][field.name] = field
        return places

    @property
    def has_body(self) -> bool:
        return bool(self.fields_in["body"] or self.fields_in["whole body"])

    @cached_property
    def conditional(self) -> bool:
        """Whether its resource has entity tags."""
        return "If-Match" in self.fields_in["header"]

    @cached_property
    def compares_requests(self) -> bool:
        """Whether two requests to one path can differ, so that a reused key must be refused."""
        return self.is_audited and (self.has_body or bool(self.fields_in["query"].keys() - WAITING))

    @property
    def summary(self) -> str:
        return " ".join(self.about.partition("\n\n")[0].split()).removesuffix(".")

    @property
    def commands(self) -> tuple[Command, ...]:
        return self.command if isinstance(self.command, tuple) else (self.command,)

    @cached_property
    def _hints(self) -> dict[str, Any]:
        return get_type_hints(self.handler, include_extras=True) if self.handler else {}

    @cached_property
    def request_type(self) -> type[Struct]:
        return self.request or self._hints.get("request", Empty)

    @property
    def response_type(self) -> Any:
        return self.response or self._hints.get("return", Object)

    @cached_property
    def fields(self) -> tuple[Field, ...]:
        return fields_of(self.request_type, self.method, self.path)

    def request_of(self, given: Mapping[str, Any]) -> Any:
        """Build the request from Python values. Raises `UsageError`.

        A field is named as in HTTP, or by its attribute.
        """
        known = {name: one for one in self.fields for name in (one.name, one.attribute)}
        values: dict[str, Any] = {}
        for name, value in given.items():
            if name not in known:
                takes = ", ".join(one.attribute for one in self.fields) or "none"
                raise UsageError(f"unknown field {name!r:.60}: {self.name} takes {takes}")
            if value is not None or known[name].required:
                values[known[name].attribute] = known[name].checked(value)
        for field in self.fields:
            if field.required and field.attribute not in values:
                raise UsageError(f"{self.name} needs {field.attribute!r}")
        return self.request_type(**values)
