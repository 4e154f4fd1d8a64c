"""Keys with a TTL: `kv.put(key, value, ttl=60)`.

A TTL counts in cluster time (`core/machine/expiry.py`).
"""

from quorate.core.coordination.leases import TTL_MIN_S
from quorate.core.errors import UsageError
from quorate.core.machine.limits import KEY_TTL_MS_MAX


def check_ttl(ttl: float, lease: int) -> int:
    """Return `ttl` in milliseconds. Raises `UsageError`."""
    if lease:
        raise UsageError("ttl= and lease= both set the key's expiry: give only one")
    if type(ttl) not in (int, float) or not TTL_MIN_S <= ttl <= KEY_TTL_MS_MAX / 1000:
        raise UsageError(
            f"ttl= must be {TTL_MIN_S} to {KEY_TTL_MS_MAX // 1000} seconds (100 years), not "
            f"{ttl!r:.60}"
        )
    return int(1000 * ttl)
