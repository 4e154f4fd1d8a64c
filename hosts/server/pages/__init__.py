"""The dashboard. Its files are inlined into one response, without a build step.

The HTML contains no cluster data, so it needs no token. It calls the API with the token that the
user enters. Its content security policy allows only its own script and connections to this host.
"""

from base64 import b64encode
from functools import cache
from hashlib import sha256
from importlib.resources import files

from aiohttp import web

PARTS = {
    "style": ("page.css", "runs.css", "lists.css"),
    "script": (
        *("parts.js", "api.js", "cluster.js", "charts.js", "agents.js", "data.js"),
        *("runs.js", "timeline.js", "coordination.js", "queues.js", "page.js"),
    ),
}
POLICY = (
    "default-src 'none'; connect-src 'self'; img-src data:; frame-ancestors 'none'; "
    "base-uri 'none'; form-action 'none'"
)


def _read(name: str) -> str:
    return files(__name__).joinpath(name).read_text(encoding="utf-8")


@cache
def _whole() -> tuple[str, str]:
    """Return the HTML and its content security policy."""
    text, policy = _read("page.html"), POLICY
    for tag, names in PARTS.items():
        inside = "\n".join(map(_read, names))
        text = text.replace(f"<{tag}>", f"<{tag}>{inside}", 1)
        policy += f"; {tag}-src 'sha256-{b64encode(sha256(inside.encode()).digest()).decode()}'"
    return text, policy


async def page(*_: object) -> web.Response:
    text, policy = _whole()
    headers = {"Content-Security-Policy": policy, "Cache-Control": "no-cache"}
    return web.Response(text=text, content_type="text/html", headers=headers)
