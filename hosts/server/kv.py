"""Adds entity tags and conditional requests to the operations of `hosts/operations/kv.py`."""

from aiohttp import web

from quorate.hosts.operations import kv, problems
from quorate.hosts.operations.call import Call
from quorate.hosts.operations.json_values import to_json
from quorate.hosts.server.etag_preconditions import tags_of
from quorate.hosts.server.request import Request
from quorate.hosts.server.responses import ok, refuse


async def get(http: Request, call: Call, request: kv.GetKey) -> web.Response:
    match, none_match = tags_of(http, "If-Match"), tags_of(http, "If-None-Match")
    record = await kv.read(call, request)
    if match and not match.match(record.revision):
        return _failed(kv.Conflict(request.key, "a revision named by If-Match", record))
    if none_match and none_match.match(record.revision):
        return web.Response(status=304, headers=_etag(record.revision))
    return ok(to_json(kv.with_source(record, call, request)), headers=_etag(record.revision))


async def write(http: Request, call: Call, request: kv.PutKey | kv.DeleteKey) -> web.Response:
    result = await kv.write(call, request, await _conditions(http, call, request))
    if isinstance(result, kv.Conflict):
        return _failed(result)
    return ok(result, headers=_etag(result.revision))


async def _conditions(
    http: Request, call: Call, request: kv.PutKey | kv.DeleteKey
) -> kv.Conditions:
    """Combine `?version=`, `?revision=`, `If-Match` and `If-None-Match`, all of which must hold.

    Contradictory conditions both require and exclude one revision, so that the group rejects them
    like any other failed comparison.
    """
    version, revision = request.version, request.revision
    match, none_match = tags_of(http, "If-Match"), tags_of(http, "If-None-Match")
    others = list(none_match.revisions if none_match else ())
    if none_match and none_match.star:
        others += [0] if version else []
        version = 0
    if match and match.star:
        others.append(0)
    elif match:
        if revision is None and len(match.revisions) > 1:  # Only the current one can match.
            record = await call.host.kv.get_record(request.key, timeout=call.timeout)
            revision = record.revision if record else 0
        elif revision is None:
            revision = next(iter(match.revisions), 0)
        others += [] if match.match(revision) else [revision]
    return kv.Conditions(version, revision, tuple(others))


def _etag(revision: int) -> dict[str, str]:
    return {"ETag": f'"{revision}"'}


def _failed(conflict: kv.Conflict) -> web.Response:
    present = to_json(conflict.present)
    return refuse(problems.plain(412, "CompareFailed", str(conflict), present=present))
