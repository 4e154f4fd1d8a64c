"""The interface through which a proxy hands the calls of a body or a step to their run."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple


class RunCalls(NamedTuple):
    """The functions of `runs/proxy_interceptor.py`, which documents them."""

    is_in_run: Callable[[], bool]
    child_call: Callable[..., Any]
    tell_once: Callable[..., bool]
    check_unrecorded: Callable[[Any, str], None]
    ask_options: Callable[..., dict[str, Any]]
