"""Code that is shared by the tests of this folder."""

from typing import Any

from quorate.consistency.replica.states import RegisterEntry, RegisterState
from quorate.core.machine.commands import COMMAND_VERSION
from quorate.core.values import codec
from quorate.hosts.node.backup.format import PREAMBLE, FrameWriter

ABOUT: dict[str, Any] = {
    "cluster": "quorate",
    "host": "a",
    "members": ["a", "b"],
    "missing": ["b"],
    "made_at": 1_800_000_000.5,
    "index": 7,
    "term": 2,
    "command_version": COMMAND_VERSION,
    "size_bytes": 100,
}


def state(number: int) -> bytes:
    entry = RegisterEntry(5, number, number << 16, codec.encode_value("tea"))
    return codec.dumps(RegisterState([entry], {5: number}).wire())


def conflict() -> bytes:
    row = [5, 1, 1 << 16, b"\1", None]
    return codec.dumps(["x", "lww", 1, row, [row], "concurrent"])


def parts() -> list[list[Any]]:
    """A small backup: keys of the store lie in the order of their buckets."""
    return [
        ["about", ABOUT],
        ["table", "kv", [[b"a", b"1"], [b"b", b"2"]]],
        ["table", "meta", [[b"a", b"1"]]],
        ["store", "carts", {"replicas": 3}],
        ["states", "carts", [["x", state(1)]]],
        ["conflicts", "carts", [conflict()]],
        ["end", {"records": 3, "keys": 1, "conflicts": 1, "applied": {5: 1}, "actors": {5: "a"}}],
    ]


def sealed(wanted: list[list[Any]]) -> bytes:
    sealer = FrameWriter()
    return PREAMBLE + b"".join(sealer.frame(*part) for part in wanted)


WHOLE = sealed(parts())
