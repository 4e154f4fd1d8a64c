"""The replacement for `asyncio.shield`."""

import asyncio

import pytest

from quorate.core.system.tasks import shield


@pytest.mark.runner(run=asyncio.run)
async def test_an_error_that_another_waiter_handles_is_not_logged():
    loop, logged = asyncio.get_running_loop(), []
    loop.set_exception_handler(lambda _, context: logged.append(context))
    shared = loop.create_future()
    cancelled, waiting = shield(shared), shield(shared)
    cancelled.cancel()
    await asyncio.sleep(0)
    shared.set_exception(KeyError("key"))
    with pytest.raises(KeyError):
        await waiting
    assert logged == []


@pytest.mark.runner(run=asyncio.run)
async def test_results_and_cancellation_reach_the_waiter():
    assert await shield(asyncio.sleep(0, "result")) == "result"
    inner = asyncio.get_running_loop().create_future()
    outer = shield(inner)
    inner.cancel()
    await asyncio.wait([outer])
    assert outer.cancelled()
