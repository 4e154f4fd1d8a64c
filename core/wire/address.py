"""Parses and classifies "host:port" addresses."""

from functools import lru_cache
from ipaddress import ip_address

from quorate.core.errors import ConfigError


def parse(text: str) -> tuple[str, int]:
    """("host", port) of "host:port" or "[v6]:port". Raises ConfigError."""
    host, colon, port = text.rpartition(":")
    if not colon or not host or not port.isascii() or not port.isdigit() or int(port) > 65535:
        raise ConfigError(f'{text!r} is not an address: write "host:port", as "127.0.0.1:7401"')
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
    elif ":" in host:
        raise ConfigError(f'{text!r}: an IPv6 address goes in brackets, as "[::1]:7401"')
    return host, int(port)


def join(host: str, port: int) -> str:
    """Format a host and a port as an address."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def is_numeric(host: str) -> bool:
    """Whether `host` needs no resolver."""
    try:
        ip_address(host)
    except ValueError:
        return False
    return True


@lru_cache(maxsize=64)  # a host asks in every periodic check, and parsing a name raises
def is_wildcard(host: str) -> bool:
    """Return whether `host` means all interfaces, which can be listened on but not dialled."""
    try:
        return ip_address(host).is_unspecified
    except ValueError:
        return host in ("", "0")


def is_loopback(host: str) -> bool:
    """Return whether `host` is a numeric loopback address or "localhost"."""
    if host == "localhost":
        return True
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return False
