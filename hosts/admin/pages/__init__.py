"""Pages for people, each one file without a build step.

The law of this file: a page holds nothing of the cluster, so it needs no token; it asks the API
with the one that its reader gives. It may run its own script only, and reach this host only.
"""

from __future__ import annotations

import re
from base64 import b64encode
from functools import cache
from hashlib import sha256
from pathlib import Path

from aiohttp import web

from quorate.hosts.admin.operation import Operation


@cache
def _read(name: str) -> tuple[str, str]:
    """(the page, its policy)"""
    text = Path(__file__).with_name(name).read_text(encoding="utf-8")
    policy = ["default-src 'none'", "connect-src 'self'", "img-src data:", "frame-ancestors 'none'"]
    for tag, inside in re.findall(r"<(script|style)>(.*?)</\1>", text, flags=re.DOTALL):
        policy.append(f"{tag}-src 'sha256-{b64encode(sha256(inside.encode()).digest()).decode()}'")
    return text, "; ".join(policy)


async def runs(request: web.Request) -> web.Response:
    text, policy = _read("runs.html")
    headers = {"Content-Security-Policy": policy}
    return web.Response(text=text, content_type="text/html", headers=headers)


OPERATIONS = (
    Operation("GET", "/runs", runs, "Runs and schedules, as a page", answer="text/html", open=True),
)
