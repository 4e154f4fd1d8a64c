"""The worker loop, in a Python that has only the standard library, like that of a peer."""

import asyncio
import sys
from pathlib import Path

import pytest

from quorate.chaos.process.child import Child, Event
from quorate.chaos.process.errors import ChildFailed

PROGRAM = """
import asyncio
from quorate.chaos.process.worker import emit, handlers_of, serve
from quorate.core.errors import Unavailable

class Base:
    def helper(self, name): pass
    async def echo(self, command): return "overridden"
    async def hang(self, command): await asyncio.Event().wait()

class More(Base):
    async def _private(self, command): pass
    async def echo(self, command): return command["value"]
    async def refuse(self, command): raise Unavailable("no majority")

print("stray output", flush=True)
on_error = lambda command, error: emit("bug", do=command["do"])
emit("stopped", by=asyncio.run(serve(handlers_of(More()), on_error=on_error, host="a")))
"""


@pytest.mark.runner(run=asyncio.run)
async def test_commands_overlap_and_each_gets_its_result_or_error(tmp_path: Path) -> None:
    events: list[Event] = []
    command = [sys.executable, "-S", "-c", PROGRAM]
    child = await Child.start(
        "a", command, log=tmp_path / "log", timeout_s=300, on_event=events.append
    )
    try:
        child.send("hang")
        for value in (None, [1], {"ok": False, "id": 0}, "x" * 1_000_000):
            assert await child.call("echo", value=value) == value
        refusal = await child.request("refuse")
        assert (refusal["ok"], refusal["error"]) == (False, "Unavailable")
        assert refusal["text"] == "no majority" and "outcome" in refusal
        with pytest.raises(ChildFailed, match="a: KeyError: 'value'"):
            await child.call("echo")
        with pytest.raises(ChildFailed, match="unknown command 'x'; use echo, hang, refuse"):
            await child.call("x")
    finally:
        assert await child.stop() == 0
    assert (events[0]["k"], events[0]["host"]) == ("ready", "a")
    assert [event["do"] for event in events if event["k"] == "bug"] == ["echo", "x"]
    assert events[-1] == {"k": "stopped", "by": {"do": "stop"}}
