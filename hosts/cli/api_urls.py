"""Builds admin API URLs for the command.

Each user-supplied name becomes exactly one path segment. Slashes, percent signs, newlines and
all-dot segments are percent-encoded, so a name can neither end its segment nor escape from it.
"""

from collections.abc import Mapping
from contextlib import suppress
from urllib.parse import quote, urlencode, urlsplit

from quorate.core.errors import UsageError


def base(address: str, *, tls: bool = False) -> str:
    """`a:7501` -> `http://a:7501`, or `https://a:7501` with `tls`. Raises `UsageError`."""
    scheme, named, rest = address.rpartition("://")
    if not named:
        scheme = "https" if tls else "http"
    if scheme not in ("http", "https"):
        raise UsageError(f"{address!r}: an admin API address must use http:// or https://")
    if tls and scheme == "http":
        raise UsageError(f"{address!r} uses plain HTTP, so --ca has no effect: use https://")
    url = f"{scheme}://{rest.rstrip('/')}"
    with suppress(ValueError):
        parts = urlsplit(url)
        if parts.hostname and parts.port != 0 and "@" not in rest and rest.isprintable():
            return url
    raise UsageError(
        f"invalid admin address {address!r}: expected a form like a:7501,b:7501 or dns:name:7501"
    )


def path(*segments: str) -> str:
    """`path("kv", "a/../b")` -> `/v1/kv/a%2F..%2Fb`. Raises `UsageError`."""
    return "/v1/" + "/".join(map(segment, segments))


def query(asked: Mapping[str, object]) -> str:
    """Return `?name=value&...`, without None and with lists repeated. Raises `UsageError`."""
    given = {name: value for name, value in asked.items() if value is not None}
    try:
        return f"?{urlencode(given, doseq=True)}" if given else ""
    except UnicodeEncodeError as error:
        raise UsageError(f"{error.object!r:.60} cannot be written as UTF-8") from error


def segment(name: str) -> str:
    """Encode a name as one path segment. Raises `UsageError` if it is empty or not valid UTF-8."""
    if not name:
        raise UsageError("a key or name is empty: give it at least one character")
    try:
        quoted = quote(name, safe="")
    except UnicodeEncodeError as error:
        raise UsageError(f"{name!r:.60} cannot be written as UTF-8") from error
    return quoted if name.strip(".") else "%2E" * len(name)
