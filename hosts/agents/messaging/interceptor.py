"""The interface through which a proxy hands the calls of a body or a step to their run."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Protocol


class Interceptor(Protocol):
    """The module `runs/proxy_interceptor.py`, which belongs to a higher layer."""

    is_in_run: Callable[[], bool]
    ChildCall: Callable[..., Any]
    tell_once: Callable[..., bool]
    check_unrecorded: Callable[..., None]
    ask_options: Callable[..., dict[str, Any]]
