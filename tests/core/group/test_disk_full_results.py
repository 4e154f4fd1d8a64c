"""A host with a full disk receives no more entries. Writes through it are still applied once by the
others, and their callers get the result.
"""

from collections.abc import Callable, Coroutine
from typing import Any

import pytest

from quorate.core.errors import OutcomeUnknown
from quorate.core.group.disk_full_results import RemoteResults
from tests.core.group.fake_group import MiniGroup, MiniHost
from tests.core.group.virtual import run_virtual


def virtual(scenario: Callable[[], Coroutine[Any, Any, None]]) -> Callable[[], None]:
    """Turn the scenario into a test in virtual time."""
    return lambda: run_virtual(scenario())


def fill_disk(host: MiniHost) -> None:
    """Stop entries from reaching its state machine."""
    host.catch_up = lambda: None  # type: ignore[method-assign]
    host.group.storage_full = lambda: True


async def version_at(host: MiniHost) -> int:
    """How often the key was written."""
    record = await host.kv.get_record("k")
    return 0 if record is None else record.version


@virtual
async def test_a_write_given_to_a_host_with_a_full_disk_goes_on_elsewhere() -> None:
    async with MiniGroup() as mini:
        b = mini.hosts["b"]
        await b.kv.get("k")
        fill_disk(b)
        index = b.machine.applied_index
        for number in range(1, 4):
            assert (await b.kv.put("k", number)).revision == number
        assert await version_at(mini.hosts["a"]) == 3
        assert b.machine.applied_index == index


@virtual
async def test_a_write_in_flight_when_the_disk_fills_up_is_applied_once() -> None:
    async with MiniGroup() as mini:
        b = mini.hosts["b"]
        await b.kv.put("k", "before")
        b.catch_up = lambda: None  # type: ignore[method-assign]
        pending = mini.loop.create_task(b.kv.put("k", "during"))
        await mini.pass_time(0.1)
        assert not pending.done()
        fill_disk(b)
        await pending
        assert await version_at(mini.hosts["a"]) == 2


@virtual
async def test_a_mutant_that_waits_only_for_the_log_is_detected() -> None:
    """Injected bug: the results are never requested."""

    def send(self: Any, leader: str, batch: bytes, on_refused: Any) -> None:
        self.submit(batch, on_refused)

    with pytest.MonkeyPatch.context() as injected:
        injected.setattr(RemoteResults, "send", send)
        async with MiniGroup() as mini:
            await mini.hosts["b"].kv.get("k")
            fill_disk(mini.hosts["b"])
            with pytest.raises(OutcomeUnknown):
                await mini.hosts["b"].kv.put("k", 1, timeout=2.0)
