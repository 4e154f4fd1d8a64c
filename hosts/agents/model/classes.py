"""The registry of the agent classes that a host can run.

A class is validated once, at registration, so mistakes surface before its first message. Its
methods are then kept in a table. Modules are imported only for the program and the host's settings,
and never for external callers unless `register_any` allows it.
"""

import inspect
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any, Final, NamedTuple

from quorate.core.calls.retry import Retry
from quorate.core.errors import UnknownClass, UsageError
from quorate.core.structures.suggestions import did_you_mean
from quorate.core.structures.type_guards import is_int
from quorate.core.system.class_loader import load_class
from quorate.core.values.typed.type_hints import call_signature
from quorate.hosts.agents.model.blocking import BLOCKING, PoolOptions
from quorate.hosts.agents.model.crashes import CRASHES_MIN
from quorate.hosts.agents.model.durable import DURABLE, RunPolicy, as_start, manner_of
from quorate.hosts.agents.model.envelope import UNDO_WAITS
from quorate.hosts.agents.model.former_names import (
    KIND_BYTES_MAX,
    former_kinds_of,
    kind_of,
    renamed_methods,
)
from quorate.hosts.agents.model.generators import in_pieces
from quorate.hosts.agents.model.hooks import OPTIONS, SHARED, AgentHooks
from quorate.hosts.agents.model.method_latency import Timing
from quorate.hosts.agents.model.signatures import Signature, signature_of
from quorate.hosts.agents.model.topic_messages import handled_by, handler_signature

ANY: Final = "*"
"""A class name that lets anyone who may start agents name any importable class."""
BUILT_IN: Final = "quorate.Keeper"
"""The kind of supervisors and pools. Every host that runs agents has it, and listings omit it."""
CHOICES: Final[dict[str, tuple[str, ...]]] = {
    "partition": ("pause_minority", "degraded", "split_brain"),
    "consistency": ("strong", "session", "eventual"),
    "mailbox_full": ("refuse", "wait"),
    "migration": ("checkpoint_restore", "state_transfer", "cold_start"),
}
POSITIVE: Final = (
    "mailbox_messages_max",
    "restarts_max",
    "restart_window_s",
    "state_bytes_max",
    "version",
)


def may_be_defined(name: str) -> bool:
    """Return whether a subclass may override this member of `Agent`."""
    return name.startswith("on_") or name == "check_state"


class CodeNeed(NamedTuple):
    """What a call or a run needs of its agent's class."""

    method: str
    positional: int
    """The number of its positional arguments."""
    keywords: str
    """The names of its keyword arguments, separated by spaces."""
    version: int


@lru_cache(maxsize=4096)
def _excess_arguments(function: Callable[..., Any], need: CodeNeed) -> str:
    """Return which arguments a method does not take, or "". A decorator may add missing ones."""
    keywords = dict.fromkeys(need.keywords.split())
    while hasattr(function, "__wrapped__"):  # a decorator may take keywords of its own
        own = call_signature(function, follow_wrapped=False).parameters
        keywords = {name: None for name in keywords if name not in own}
        function = function.__wrapped__  # pyright: ignore[reportFunctionMemberAccess]
    try:
        call_signature(function).bind_partial(None, *range(need.positional), **keywords)
    except TypeError as error:
        return str(error)
    return ""


@dataclass(frozen=True, slots=True)
class Method:
    """A method that can be called as a message."""

    name: str
    function: Callable[..., Any]
    shared: bool
    waits: bool
    """Whether it is a coroutine function."""
    timeout_s: float | None = None
    """The timeout that it declares, if any."""
    on_cancel: str | None = None
    """The cancellation policy that it declares, if any: "stop" or "finish"."""
    signature: Signature | None = None
    """Its annotations, if they name more than plain types."""
    streams: bool = False
    """Whether it streams its result."""
    durable: Callable[..., Any] | None = None
    """The body of a durable method. `function` then only starts a run."""
    timing: Timing = field(default_factory=Timing, compare=False)
    """The latencies of its calls on this host, or of its runs if it is durable."""
    former_names: tuple[str, ...] = ()
    """The names that it had before, the most recent first."""
    kinds: tuple[str, ...] = ()
    """The current and former kinds of its class."""
    taken_counts: set[int] = field(default_factory=set, compare=False)
    """Numbers of positional arguments that it is known to take, so that calls need no check."""

    @property
    def names(self) -> tuple[str, ...]:
        """The current name, then the former ones."""
        return (self.name, *self.former_names)

    @property
    def policy(self) -> RunPolicy:
        """What a durable method declares about its runs."""
        return getattr(self.durable, DURABLE, RunPolicy())

    @property
    def answers_once(self) -> bool:
        """Whether its turn returns a single result."""
        return not self.streams and self.durable is None


@dataclass(slots=True)
class AgentClass:
    """A registered class."""

    kind: str
    cls: type[AgentHooks]
    methods: dict[str, Method] = field(default_factory=dict)
    """By current and by former name; `Method.name` is the current one."""
    terms: dict[str, Method] = field(default_factory=dict)
    """The methods that declare options (see `hooks.options`) or stream their results."""
    overrides: frozenset[str] = frozenset()
    """The hooks that the class overrides. Other hooks are not called."""
    former_kinds: tuple[str, ...] = ()
    renamed: dict[str, str] = field(default_factory=dict)
    """Former name -> current name, of private methods too."""
    limits_mailbox: bool = False
    """Whether the application has asked for the mailbox's limit, even with default values."""
    lineage: list[str] = field(default_factory=list)
    """The current and former kinds of the class and of its base classes."""

    @property
    def kinds(self) -> tuple[str, ...]:
        """The current kind, then the former ones."""
        return (self.kind, *self.former_kinds)

    def current_methods(self) -> dict[str, Method]:
        """Return each method once, under its current name."""
        return {name: one for name, one in self.methods.items() if name == one.name}

    def method(self, name: str) -> Method:
        """Return a method by name. Raises `UsageError` if the class has no such method."""
        found = self.methods.get(name)
        if found is None:
            names = self.current_methods()
            hint = did_you_mean(name, names, f"it has {', '.join(names)}")
            error = UsageError(f"agents of class {self.kind!r} have no method {name!r}; {hint}")
            vars(error)[UNDO_WAITS] = True  # it is a proxy's `AttributeError`
            raise error
        return found

    def check_version(self, version: int) -> None:
        """Raise `UsageError` if the class is older than a call's `min_version`."""
        if version > self.cls.version:
            raise UsageError(
                f"min_version={version}, but the agent's host has version {self.cls.version} of "
                f"the class {self.kind!r}: deploy that version"
            )

    def lacks(self, need: CodeNeed) -> UsageError | None:
        """Return an error if the class lacks the version, the method or a parameter."""
        try:
            self.check_version(need.version)
            method = self.method(need.method)
        except UsageError as error:
            return error
        if excess := _excess_arguments(getattr(self.cls, method.name), need):
            return UsageError(f"{self.kind}.{method.name} does not take the arguments: {excess}")
        method.taken_counts.add(need.positional)
        return None


@dataclass(frozen=True, slots=True)
class AgentBaseTypes:
    """The types against which agent classes are validated."""

    cls: type[AgentHooks]
    """The base class. Its members cannot be messages."""
    proxy: type[Any]
    """The proxy class. Its members cannot be messages either."""


def _names(cls: type[Any]) -> list[str]:
    return [name for name in dir(cls) if not name.startswith("_")]


class Classes:
    """The classes of one host. `listener()` is called after each new registration."""

    def __init__(self, base: AgentBaseTypes) -> None:
        self._base = base
        self._by_kind: dict[str, AgentClass] = {}
        """By current and by former kind."""
        self._by_class: dict[type[AgentHooks], AgentClass] = {}
        self._by_path: dict[str, AgentClass] = {}
        """By "module:Class", both as it was given and as the class names itself."""
        self.slow: set[str] = set()
        """The names of methods that declare a timeout."""
        self.renamed: set[str] = set()
        """The current and former names of methods that were renamed."""
        self.checked: set[str] = set()
        """The names of methods that were renamed, or whose annotations are not all plain."""
        self.pools: dict[str, int] = {}
        """The thread pool sizes that classes declare."""
        self.any = False
        """Whether external callers may have classes imported."""
        self.listener: Callable[[], object] | None = None
        self._inherited: set[type[AgentHooks]] = set()

    def inherit(self, previous: Classes) -> None:
        """Register the classes of an earlier host. A new version of a class may replace them."""
        self.any = previous.any
        for found in previous.all():
            if found.kind not in self._by_kind:
                self._register(found.cls)
                self._inherited.add(found.cls)

    def _drop_inherited(self, kinds: Iterable[str]) -> None:
        for kind in kinds:
            old = self._by_kind.get(kind)
            if old is not None and old.cls in self._inherited:
                self._inherited.remove(old.cls)
                del self._by_class[old.cls]
                self._by_kind = {k: one for k, one in self._by_kind.items() if one is not old}
                self._by_path = {k: one for k, one in self._by_path.items() if one is not old}

    def register(self, wanted: type[AgentHooks] | str) -> AgentClass:
        """Register a class, or the one that "module:Class" names. Registration is idempotent.

        Raises `UsageError` if another class has the same kind, and `UnknownClass` if the import
        fails.
        """
        if not isinstance(wanted, str):
            return self._register(wanted)
        found = self._register(load_class(wanted, self._base.cls, "quorate.Agent"))
        self._by_path[wanted] = found
        return found

    def _register(self, cls: type[AgentHooks]) -> AgentClass:
        known = self._by_class.get(cls)
        if known is not None:
            return known
        found = inspect_class(cls, self._base)
        for companion in getattr(cls, "_quorate_companions", ()):  # the specialists of a chat
            self._register(companion.cls)
        self._drop_inherited(found.kinds)
        self._check_former_kinds(found)
        other = self._by_kind.get(found.kind)
        if other is not None and not _same(other.cls, cls):
            raise UsageError(
                f"the kind {found.kind!r} is already used by "
                f"{other.cls.__module__}.{other.cls.__qualname__}: use that class if it has "
                f"replaced {cls.__qualname__}, or give {cls.__qualname__} another `kind`"
            )
        self._add_pools(found)
        self._by_kind.update(dict.fromkeys(found.kinds, found))
        self._by_class[cls] = found
        for name, method in found.methods.items():
            if method.timeout_s:
                self.slow.add(name)
            if method.former_names:
                self.renamed.add(name)
            if method.signature:
                self.checked.add(name)
        self.checked.update(self.renamed)
        self._by_path[f"{cls.__module__}:{cls.__qualname__}"] = found
        if self.listener is not None:
            self.listener()
        return found

    def _check_former_kinds(self, found: AgentClass) -> None:
        for kind in found.kinds:
            other = self._by_kind.get(kind)
            if other and not _same(other.cls, found.cls) and not kind == found.kind == other.kind:
                raise UsageError(
                    f"the classes {other.kind!r} and {found.kind!r} both claim the kind {kind!r}: "
                    "remove it from `former_kinds`, or register only one of the two classes"
                )

    def _add_pools(self, found: AgentClass) -> None:
        for name, function in inspect.getmembers(found.cls, inspect.isfunction):
            options: PoolOptions | None = getattr(function, BLOCKING, None)
            if options is None or options.concurrency is None:
                continue
            known = self.pools.setdefault(options.pool, options.concurrency)
            if known != options.concurrency:
                raise UsageError(
                    f"{found.kind}.{name}: the pool {options.pool!r} already has concurrency "
                    f"{known}, not {options.concurrency}: set it in one place, or use another pool"
                )

    def all(self) -> list[AgentClass]:
        return [found for kind, found in self._by_kind.items() if kind == found.kind]

    def get(self, kind: str) -> AgentClass | None:
        return self._by_kind.get(kind)

    def given(self, text: str) -> AgentClass | None:
        """Return the class that an external caller names by kind or path, if that is allowed."""
        found = self._by_kind.get(text) or self._by_path.get(text)
        return self.register(text) if found is None and self.any and ":" in text else found

    def find(self, kind: str) -> AgentClass:
        """Return the class of a kind. Raises `UnknownClass`."""
        if (found := self._by_kind.get(kind)) is not None:
            return found
        known = ", ".join(sorted({one.kind for one in self.all()} - {BUILT_IN})) or "none"
        raise UnknownClass(
            f"no class {kind!r} is registered on this host (registered: {known}): "
            "call host.agents.register(...) there"
        )

    def of(self, wanted: type[AgentHooks] | str) -> AgentClass:
        """Resolve a class, a kind or "module:Class", registering the class if necessary."""
        if isinstance(wanted, str) and (wanted in self._by_kind or ":" not in wanted):
            return self.find(wanted)
        return self.register(wanted)

    def loaded(self, wanted: type[AgentHooks] | str) -> AgentClass | None:
        """Like `of`, but return None for an unknown string instead of importing it."""
        return self._by_kind.get(wanted) if isinstance(wanted, str) else self.register(wanted)

    def versions(self) -> dict[str, int]:
        """Kind -> version of everything registered here, former kinds included."""
        return {kind: found.cls.version for kind, found in self._by_kind.items()}

    def method_names(self) -> dict[str, str]:
        """Return kind -> the method names that it accepts here, separated by spaces."""
        found = self._by_kind.items()
        return {kind: " ".join(one.methods) for kind, one in found if kind != BUILT_IN}


def _same(one: type[Any], other: type[Any]) -> bool:
    """Return whether two classes are the same, even if their module was loaded twice."""
    return (one.__module__, one.__qualname__) == (other.__module__, other.__qualname__)


def inspect_class(cls: object, base: AgentBaseTypes) -> AgentClass:
    """Validate a class and build its method table. Raises `UsageError`."""
    if not (inspect.isclass(cls) and issubclass(cls, base.cls)) or cls is base.cls:
        raise UsageError(f"{cls!r} is not a subclass of quorate.Agent")
    kind = kind_of(cls)
    if not kind.isprintable() or len(kind.encode()) > KIND_BYTES_MAX:
        raise UsageError(
            f"the kind {kind[:60]!r} must be printable, {KIND_BYTES_MAX} bytes at most"
        )
    _check_options(cls, kind)
    found = AgentClass(kind, cls, former_kinds=former_kinds_of(cls), renamed=renamed_methods(cls))
    bases = [owner for owner in cls.__mro__ if base.cls in owner.__mro__[1:]]
    found.lineage = [name for owner in bases for name in (kind_of(owner), *former_kinds_of(owner))]
    hooks = _names(base.cls)
    taken = _names(base.proxy)
    for name, value in inspect.getmembers(cls, inspect.isfunction):
        if name.startswith("_"):
            continue
        if name in hooks:
            if not may_be_defined(name) and value is not getattr(base.cls, name):
                raise UsageError(
                    f"{kind}.{name}: quorate.Agent already defines `{name}`: rename the method"
                )
            continue
        if name in taken:
            raise UsageError(
                f"{kind}.{name}: proxies reserve the name `{name}`, so the method could not be "
                "called: use another name"
            )
        if inspect.isgeneratorfunction(value):
            raise UsageError(
                f"{kind}.{name} is a generator: declare a streaming method with `async def`"
            )
        streams = inspect.isasyncgenfunction(value)
        durable = value if getattr(value, DURABLE, False) else None
        declared: dict[str, Any] = getattr(value, OPTIONS, {})
        signature = signature_of(value, f"{kind}.{name}", cls)
        if handled_by(value):
            signature = handler_signature(value, f"{kind}.{name}", cls)
        if (reader_of := manner_of(value).reader_of) is not None:
            signature = (signature or Signature(name, (), {}, None))._replace(answer=reader_of(cls))
        function: Callable[..., Any] = in_pieces(value, signature) if streams else value
        if durable is not None:
            function = as_start(value)
        method = found.methods[name] = Method(
            name,
            function,
            bool(getattr(value, SHARED, False)) or durable is not None,
            inspect.iscoroutinefunction(function),
            declared.get("timeout"),
            declared.get("on_cancel"),
            signature,
            streams,
            durable,
            Timing(declared.get("goal")),
            tuple(former for former, current in found.renamed.items() if current == name),
            found.kinds,
        )
        found.methods.update(dict.fromkeys(method.former_names, method))
        if declared or streams:
            found.terms[name] = method
    own_names = {name for owner in cls.__mro__ if owner is not AgentHooks for name in vars(owner)}
    refuses = cls.mailbox_full == "refuse" and "mailbox_full" in own_names
    found.limits_mailbox = refuses or "mailbox_messages_max" in own_names
    found.overrides = frozenset(
        name
        for name in hooks
        if name.startswith("on_") and getattr(cls, name, None) is not getattr(base.cls, name)
    )
    for name in (*found.overrides, "check_state"):
        if not inspect.iscoroutinefunction(getattr(cls, name)):
            raise UsageError(f"{kind}.{name} must be an async method")
    return found


def _check_options(cls: type[AgentHooks], kind: str) -> None:
    for name, choices in CHOICES.items():
        value = getattr(cls, name)
        if value not in choices and (name, value) != ("consistency", None):
            raise UsageError(f"{kind}.{name} = {value!r}: use one of {', '.join(choices)}")
    for name in POSITIVE:
        value = getattr(cls, name)
        if not isinstance(value, int | float) or isinstance(value, bool) or value <= 0:
            raise UsageError(f"{kind}.{name} must be a number above 0, not {value!r}")
    if not is_int(cls.crashes_max, CRASHES_MIN):
        raise UsageError(
            f"{kind}.crashes_max must be an integer of at least {CRASHES_MIN}, "
            f"not {cls.crashes_max!r}"
        )
    retry = cls.down_retry
    if not (retry is None or isinstance(retry, Retry) or is_int(retry, 1)):
        raise UsageError(f"{kind}.down_retry must be a Retry or a positive integer, not {retry!r}")
    for name in ("idle_after_s", "turn_timeout_s", "memory_mb", "backup_s"):
        value = getattr(cls, name)
        if value is not None and (not isinstance(value, int | float) or value <= 0):
            raise UsageError(f"{kind}.{name} must be a number above 0 or None, not {value!r}")
