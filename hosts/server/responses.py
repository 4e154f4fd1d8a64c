"""Builds the admin API's JSON responses from plain values."""

import math
from collections.abc import Mapping
from typing import Any

from aiohttp import web

from quorate.hosts.operations.json_values import encoded
from quorate.hosts.operations.problems import CONTENT_TYPE, RETRY_AFTER_S


def ok(value: Any, *, status: int = 200, headers: Mapping[str, str] | None = None) -> web.Response:
    """Return `value` as a JSON response. It ends in a newline, for use in a terminal."""
    return web.Response(
        body=encoded(value),
        charset="utf-8",
        status=status,
        headers=headers,
        content_type="application/json",
    )


def refuse(problem: Mapping[str, Any], headers: Mapping[str, str] | None = None) -> web.Response:
    """Return a problem object as a response."""
    response = ok(problem, status=problem["status"], headers=headers)
    if response.status == 503:
        retry_after_s = problem.get("retry_after") or RETRY_AFTER_S
        response.headers["Retry-After"] = str(math.ceil(retry_after_s))
    response.content_type = CONTENT_TYPE
    return response
