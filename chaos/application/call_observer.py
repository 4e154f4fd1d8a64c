"""Observes the calls that an application makes to quorate, for the timeline and for aimed faults.

A call is the application's if the code that makes it is outside the `quorate` package.
"""

import asyncio
import functools
import inspect
import math
import reprlib
import sys
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass
from operator import attrgetter
from pathlib import PurePath
from types import FrameType, MethodType
from typing import Any, Literal, Protocol

import quorate
from quorate.chaos.patches import Change
from quorate.chaos.virtual.cluster import SharedLoop
from quorate.consistency.store import crdt_handles
from quorate.hosts.agents.messaging.calls import Calls
from quorate.hosts.agents.messaging.invocation import Invocation
from quorate.hosts.agents.model.durable import is_proxy_method
from quorate.hosts.agents.state.agent_state import AgentState
from quorate.hosts.api.agents import Agents
from quorate.hosts.queues.handler_runner import Worker
from quorate.hosts.runs.replay.body import Body
from quorate.hosts.runs.step_runner import RunningStep, StepRunner

Role = Literal["start", "ask", "state", "write", "work", "other"]
"""Starting or calling an agent, accessing state, a write that is not strong, a job or a step."""

__tracebackhide__ = True  # pytest omits the wrappers from tracebacks

TEXT_CHARS_MAX = 70
HANDLES = (
    *("KV", "Barrier", "Breaker", "Cache", "Election", "EventLog", "Job", "Lease", "Limit", "Lock"),
    *("Numbers", "Pool", "Queue", "Registry", "Run", "Runs", "Session", "Store", "Topic"),
)
"""The public classes whose coroutine methods are observed."""
LISTINGS = ("range", "keys", "list", "watch", "take", "campaign")
"""Methods that return an iterator or a context manager. Only their start is observed."""
WRITES = ("put", "delete", "update", "operate")
OPTIONS = ("timeout", "consistency", "delivery", "priority", "request_id", "retry", "on_cancel")
BLOCKS = {"__aenter__": "enter", "__aexit__": "exit"}
_HOST_ID_PATHS = (
    "_group.host_id",
    "_service._group.host_id",
    "_plane.host_id",
    "_transport.host_id",
    "_host_id",
)
_PROXY_MODULES = (
    *(f"quorate.hosts.agents.messaging.{name}" for name in ("proxy", "invocation")),
    "quorate.core.calls.background_calls",
    "quorate.core.calls.caller",
)

_short = reprlib.Repr()
_short.maxstring = _short.maxother = TEXT_CHARS_MAX


@dataclass(slots=True, eq=False)
class Call:
    """One call. `agent` is the agent that it addresses, or whose state it accesses."""

    host: str
    role: Role
    text: str
    source: str
    agent: str = ""
    has_request_id: bool = False
    outcome: str = ""
    """Empty while the call is in progress."""
    error_class: type[BaseException] | None = None
    method: str = ""
    run: str = ""
    """The ID of the run, if the call is a step or an attempt of one."""
    work_id: str = ""
    """If the call is an attempt of a step or a job, what all its attempts have in common."""
    is_replayed: bool = False
    timeout_s: float = math.inf
    """The timeout that the application passed."""

    @property
    def site(self) -> str:
        """The line and the method. A helper that retries makes different calls from one line."""
        return f"{self.source} {self.method}"

    @property
    def is_in_turn(self) -> bool:
        """Whether an agent made the call on its state, so that the agent's caller is waiting."""
        return bool(self.agent) and self.role in ("state", "write")


class Listener(Protocol):
    """Is told when a call begins and ends. A start returns after the `preparation` of a fault."""

    def on_begin(self, call: Call) -> None: ...
    def on_end(self, call: Call) -> None: ...
    def preparation(self) -> Awaitable[object] | None: ...


def observing(listener: Listener) -> list[Change]:
    """Return the patches that report the application's calls to `listener`."""
    methods = [(cls, name, _ObservedMethod(method, listener)) for cls, name, method in _methods()]
    return [*methods, *_messages(listener), *_work(listener)]


def is_ours(frame: FrameType) -> bool:
    """Return whether the frame runs quorate's own code."""
    return str(frame.f_globals.get("__name__")).partition(".")[0] == "quorate"


def _methods() -> Iterator[tuple[type, str, Any]]:
    crdts = [one for one in vars(crdt_handles).values() if _is_class_of(one, crdt_handles.__name__)]
    classes = (Agents, AgentState, *crdts, *(getattr(quorate, name) for name in HANDLES))
    for cls in dict.fromkeys(base for one in classes for base in one.__mro__):
        for name, method in vars(cls).items() if _is_class_of(cls, "quorate.") else ():
            public = not name.startswith("_") or name in BLOCKS
            listing = name in LISTINGS and inspect.isfunction(method)
            if public and (listing or inspect.iscoroutinefunction(method)):
                yield cls, name, method


def _is_class_of(value: object, module: str) -> bool:
    return isinstance(value, type) and value.__module__.startswith(module)


class _ObservedMethod:
    """A method that is observed if the application looks it up.

    The lookup is the only moment at which the application's line is certainly on the stack: a
    coroutine that is passed to `gather` starts in a task of its own.
    """

    def __init__(self, method: Any, listener: Listener) -> None:
        self._method, self._listener = method, listener

    def __get__(self, handle: Any, owner: type | None = None) -> Any:
        method, listener, frame = self._method, self._listener, _caller()
        if handle is None or is_ours(frame):
            return method.__get__(handle, owner)
        source = _source(frame)

        async def awaited(handle: Any, /, *args: Any, **kwargs: Any) -> Any:
            call = _describe(handle, method.__name__, args, kwargs, source)
            return await _observe(listener, call, lambda: method(handle, *args, **kwargs))

        def listed(handle: Any, /, *args: Any, **kwargs: Any) -> Any:
            call = _describe(handle, method.__name__, args, kwargs, source)
            listener.on_begin(call)
            call.outcome = "started"
            listener.on_end(call)
            return method(handle, *args, **kwargs)

        wrapper: Any = awaited if inspect.iscoroutinefunction(method) else listed
        return MethodType(functools.wraps(method)(wrapper), handle)


def _describe(handle: Any, method: str, args: Any, kwargs: Any, source: str) -> Call:
    label, agent, host = handle.__class__.__name__.lower(), "", _host_of(handle)
    name = getattr(handle, "name", None)
    role: Role = "other"
    if isinstance(handle, (AgentState, quorate.Store)):
        level: Any = attrgetter("_level")(handle)
        level = kwargs.get("consistency") or (level() if callable(level) else level)
        role = "write" if method in WRITES and level != "strong" else "state"
    elif isinstance(handle, Agents) and method == "start" and not kwargs.get("hints"):
        role = "start"
    if isinstance(handle, AgentState):
        agent = attrgetter("_holder.name")(handle)
        label = f"{agent}: state"
    elif isinstance(name, str):
        label = f"{label}({name!r})"
    shown = "" if method in BLOCKS else _arguments(args, kwargs)
    text = f"{label}.{BLOCKS.get(method, method)}({shown})"
    return _call_with(kwargs, Call(host, role, text, source, agent, method=method))


def _call_with(options: dict[str, Any], call: Call) -> Call:
    call.has_request_id = "request_id" in options
    if options.get("timeout") is not None:
        call.timeout_s = options["timeout"]
    return call


async def _observe(listener: Listener, call: Call, start: Callable[[], Awaitable[Any]]) -> Any:
    listener.on_begin(call)
    try:
        result = await start()
    except (Exception, asyncio.CancelledError) as error:
        _end(listener, call, None, error)
        raise
    if call.role == "start":
        call.agent = result.name
    _end(listener, call, result, None)
    if call.role == "start" and (preparation := listener.preparation()) is not None:
        await preparation
    return result


def _end(listener: Listener, call: Call, result: object, error: BaseException | None) -> None:
    if call.run and call.agent:  # an attempt's result is encoded, and its step shows it
        result = None
    if error is not None:
        call.error_class = type(error)
        call.outcome = f"raised {type(error).__name__}"
    elif (result is None and call.role != "state") or _is_class_of(type(result), "quorate."):
        call.outcome = "ok"
    else:
        call.outcome = _short.repr(result)
    listener.on_end(call)


def _messages(listener: Listener) -> list[Change]:
    """Observe the asks and tells of proxies."""
    ask, tell = Calls.ask, Calls.tell

    def begin(calls: Calls, role: Role, frame: FrameType, message: tuple[Any, ...]) -> Call | None:
        if frame.f_globals["__name__"] not in _PROXY_MODULES:
            return None
        while frame.f_globals["__name__"] in _PROXY_MODULES and frame.f_back is not None:
            frame = frame.f_back
        if is_ours(frame):
            return None
        agent, method, args, kwargs, options = message[:5]
        options = {name: options[name] for name in OPTIONS if options and options.get(name)}
        how = f".options({_arguments((), options)})" if options else ""
        how += "" if role == "ask" else ".tell"
        text = f"{agent}{how}.{method}({_arguments(args, kwargs)})"
        call = Call(_host_of(calls), role, text, _source(frame), str(agent), method=str(method))
        listener.on_begin(_call_with(options, call))
        return call

    def asked(calls: Calls, *message: Any, **more: Any) -> Any:
        call = begin(calls, "ask", _caller(), message)
        if call is None:
            return ask(calls, *message, **more)
        try:
            sent: Any = ask(calls, *message, **more)
        except Exception as error:
            _end(listener, call, None, error)
            raise

        def answered(future: Any) -> None:
            # `exception()` would hide an error that the application never retrieves.
            error = asyncio.CancelledError() if future.cancelled() else future._exception
            _end(listener, call, future._result, error)

        sent.future.add_done_callback(answered)
        return sent

    def traced_tell(calls: Calls, *message: Any, **more: Any) -> None:
        call = begin(calls, "other", _caller(), message)
        if call is not None:
            call.outcome = "sent"
            listener.on_end(call)
        tell(calls, *message, **more)

    return [(Calls, "ask", asked), (Calls, "tell", traced_tell)]


def _work(listener: Listener) -> list[Change]:
    """Observe the handlers of jobs and the steps of runs.

    A step ends twice: when its function returns, and when its result has been committed.
    """
    handle, step, attempt = vars(Worker)["_call"], Body.step, vars(StepRunner)["_call"]

    async def handled(worker: Worker, attempt: Any, value: Any) -> Any:
        call = Call(_running_host(), "work", f"job handler({_short.repr(value)})", "")
        queue, job = attrgetter("_ref.name")(worker), attempt.job
        call.work_id = f"stage {job.stage} of job {job.id!r} in queue {queue!r}"
        return await _observe(listener, call, lambda: handle(worker, attempt, value))

    async def stepped(body: Body, name: str, *args: Any, **kwargs: Any) -> Any:
        frame = _caller()
        while is_ours(frame) and frame.f_back is not None:
            frame = frame.f_back
        text = f"run {body.id}: step({name!r})"
        call = Call(_running_host(), "work", text, _source(frame), run=body.id)
        call.is_replayed = body.is_recorded(name)
        call.text += " from the journal" * call.is_replayed
        return await _observe(listener, call, lambda: step(body, name, *args, **kwargs))

    async def attempted(work: StepRunner, job: RunningStep, stop: Any) -> Any:
        if job.call.is_internal:
            return await attempt(work, job, stop)
        agent, run, journal = attrgetter("_activation.name", "_journal.id", "_journal")(work)
        text, fn = f"run {run}: attempt of {job.name!r}", getattr(job.call.fn, "__qualname__", "")
        call = Call(_running_host(), "work", text, "", agent, method=fn or "step", run=run)
        if not is_proxy_method(job.call.fn):  # which only waits, and may start again at no cost
            call.work_id = f"step {journal.request_id(job.name)!r} (run of {journal.run.at_ms} ms)"
        return await _observe(listener, call, lambda: attempt(work, job, stop))

    return [(Worker, "_call", handled), (Body, "step", stepped), (StepRunner, "_call", attempted)]


def _caller() -> FrameType:
    """Return the frame that called the caller of this function."""
    return sys._getframe(2)  # pyright: ignore[reportPrivateUsage]


def _source(frame: FrameType) -> str:
    if str(frame.f_globals.get("__name__")).startswith("asyncio."):
        return ""  # the call is the whole of a task
    return f"{PurePath(frame.f_code.co_filename).name}:{frame.f_lineno}"


def _host_of(handle: object) -> str:
    for path in _HOST_ID_PATHS:
        try:
            return attrgetter(path)(handle)
        except AttributeError:
            continue
    return _running_host()


def _running_host() -> str:
    """Return the ID of the host whose code is running, or "" for the test itself."""
    loop = asyncio.get_running_loop()
    process = loop.processes.current if isinstance(loop, SharedLoop) else None
    return "" if process is None else process.host_id


def _arguments(args: tuple[Any, ...], kwargs: dict[str, Any]) -> str:
    named = (f"{name}={_value(value)}" for name, value in kwargs.items())
    return ", ".join((*map(_value, args), *named))


def _value(value: object) -> str:
    if isinstance(value, type) or inspect.isroutine(value):
        return value.__name__
    if isinstance(value, Invocation):
        (_, agent, method, _), args, kwargs = attrgetter("_to", "_args", "_kwargs")(value)
        return f"{agent}.{method}({_arguments(args or (), kwargs or {})})"
    return _short.repr(value)
