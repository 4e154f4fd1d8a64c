"""Makes the standard library's clocks, `uuid4` and `random` follow a simulation.

The functions themselves are redirected, not their names. A reference that was taken earlier, by
`from time import time` or as a `default_factory`, therefore follows too, and no class is replaced.
"""

import ctypes
import os
import random
import sys
import sysconfig
import threading
import time
import uuid
from collections.abc import Callable, Generator
from contextlib import ExitStack, contextmanager
from functools import cache
from importlib.util import find_spec
from typing import Any

lazy import time_machine

from quorate.chaos.patches import changed
from quorate.chaos.virtual.time import Incarnation
from quorate.core.errors import ConfigError

MISSING = (
    "datetime.now() does not follow virtual time, because time-machine is not installed: "
    "pip install time-machine"
)
NEWEST_PYTHON = (3, 15)
IS_SUPPORTED = (
    sys.implementation.name == "cpython"
    and sys.version_info[:2] <= NEWEST_PYTHON
    and not sysconfig.get_config_var("Py_GIL_DISABLED")
)
"""This module writes to the interpreter's memory, which another layout of objects would corrupt."""
_POINTER_BYTES = ctypes.sizeof(ctypes.c_void_p)


@cache
def has_time_machine() -> bool:
    """Return whether the optional package that redirects `datetime.now` is installed."""
    return find_spec("time_machine") is not None


class StdlibPatches:
    """The time and randomness that user code sees in one simulation.

    Args:
        seed: Determines the results of `uuid4` and of the `random` module.
        clock: Returns the clock of the process whose code is running.
    """

    def __init__(self, seed: Any, clock: Callable[[], Incarnation]) -> None:
        self._clock = clock
        self._random_state = random.Random(seed).getstate()
        self._os = _SeededOs(random.Random(f"uuid {seed}"))
        self._is_applied = False

    @contextmanager
    def applied(self) -> Generator[None]:
        """Redirect the functions during a `with` block. A later block continues the sequences."""
        if not IS_SUPPORTED:
            raise ConfigError(
                f"virtual time cannot redirect the clocks of Python {sys.version}: use CPython "
                f"3.{NEWEST_PYTHON[1]}, not free-threaded"
            )
        if self._is_applied:
            yield
            return
        clock, thread = self._clock, threading.get_ident()

        def here(name: str, simulated: Callable[[], float]) -> Callable[[], Any]:
            real = _REAL[name]  # for other threads, such as a watchdog of the test runner
            return lambda: simulated() if threading.get_ident() == thread else real()

        readers: dict[str, Callable[[], float]] = {
            "time": lambda: clock().wall(),
            "time_ns": lambda: round(clock().wall() * 1e6) * 1000,
            "monotonic": lambda: clock().monotonic(),
            "monotonic_ns": lambda: round(clock().monotonic() * 1e9),
        }
        with ExitStack() as stack:
            if has_time_machine():
                travel = time_machine.travel(0, tick=False)
                stack.enter_context(travel).time_ns = here("time_ns", readers["time_ns"])
            for name, read in readers.items():
                stack.enter_context(_redirected(_BUILT_IN[name], here(name, read)))
            stack.enter_context(changed([(uuid, "os", self._os)]))
            before = random.getstate()
            random.setstate(self._random_state)
            self._is_applied = True
            try:
                yield
            finally:
                self._is_applied = False
                self._random_state = random.getstate()
                random.setstate(before)


class _SeededOs:
    """The `os` module as `uuid` sees it. `os.urandom` itself stays secure."""

    def __init__(self, rng: random.Random) -> None:
        self.urandom = rng.randbytes

    def __getattr__(self, name: str) -> Any:
        return getattr(os, name)


# --- built-in functions ---------------------------------------------------------------------------
# time-machine leaves the monotonic clock alone, and is optional. It replaces the C pointer of a
# built-in function, and so does the code below.


class _Definition(ctypes.Structure):
    """CPython's `PyMethodDef`, which is part of the stable ABI."""

    _fields_ = (
        ("name", ctypes.c_char_p),
        ("code", ctypes.c_void_p),
        ("flags", ctypes.c_int),
        ("doc", ctypes.c_char_p),
    )


def _fields(function: object) -> tuple[_Definition, ctypes.c_void_p]:
    """Return `m_ml` and `m_self`, the first two fields of a built-in function."""
    at = id(function) + object.__basicsize__
    definition = _Definition.from_address(ctypes.c_size_t.from_address(at).value)
    return definition, ctypes.c_void_p.from_address(at + _POINTER_BYTES)


@contextmanager
def _redirected(function: Any, replacement: Callable[[], object]) -> Generator[None]:
    """Make a built-in function without parameters call `replacement`.

    CPython calls such a function as `code(self, NULL)`. With `PyObject_CallObject` as the code and
    the replacement as `self`, results and exceptions pass through unchanged.
    """
    if not _is_redirectable(function):
        yield
        return
    definition, own = _fields(function)
    code, module = definition.code, own.value
    ctypes.pythonapi.Py_IncRef(ctypes.py_object(replacement))
    own.value = id(replacement)
    definition.code = ctypes.cast(ctypes.pythonapi.PyObject_CallObject, ctypes.c_void_p).value
    try:
        yield
    finally:
        definition.code = code
        own.value = module
        ctypes.pythonapi.Py_DecRef(ctypes.py_object(replacement))


def _is_redirectable(function: object) -> bool:
    """Another library may have replaced the function before this module was imported."""
    no_arguments = 4  # METH_NOARGS
    is_built_in = IS_SUPPORTED and type(function) is type(len)
    return is_built_in and _fields(function)[0].flags == no_arguments


def _copy(function: Any) -> Callable[[], Any]:
    """Return a function that keeps the present behaviour of a built-in function."""
    if not _is_redirectable(function):
        return function
    _copies.append(_Definition.from_buffer_copy(_fields(function)[0]))
    pointer, value = ctypes.c_void_p, ctypes.py_object
    create = ctypes.PYFUNCTYPE(value, pointer, value, pointer)
    address = ctypes.addressof(_copies[-1])
    made = create(("PyCFunction_NewEx", ctypes.pythonapi))(address, time, None)
    for kept in (made, _copies):  # the definition must outlive the function, also at exit
        ctypes.pythonapi.Py_IncRef(value(kept))
    return made


_copies: list[_Definition] = []
_BUILT_IN = {name: getattr(time, name) for name in ("time", "time_ns", "monotonic", "monotonic_ns")}
_REAL = {name: _copy(function) for name, function in _BUILT_IN.items()}
