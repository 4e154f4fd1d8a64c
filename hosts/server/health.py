"""/readyz and /v1/health, which report a failure as a 503 with the usual fields."""

from aiohttp import web

from quorate.hosts.node.health.readiness import not_ready_reason
from quorate.hosts.operations.call import Call
from quorate.hosts.operations.fields import Empty
from quorate.hosts.operations.problems import plain
from quorate.hosts.server.request import Request
from quorate.hosts.server.responses import ok, refuse


async def readyz(http: Request, call: Call, request: Empty) -> web.Response:
    """Report whether this host is in service, knows a leader and has caught up with the log."""
    status = call.host.status()
    reason = not_ready_reason(status)
    if reason is None:
        return ok({"ready": True, "host": status["host"], "leader": status["leader"]})
    return refuse(plain(503, "NotReady", reason, ready=False, host=status["host"]))


async def health(http: Request, call: Call, request: Empty) -> web.Response:
    """Return the cluster's health. Critical is a 503, for monitors that read only the status."""
    verdict = await call.host.survey.health(call.timeout)
    if verdict["level"] != "critical":
        return ok(verdict)
    return refuse(plain(503, "NotWell", verdict["text"], **verdict))
