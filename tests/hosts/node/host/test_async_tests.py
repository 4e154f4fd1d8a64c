"""An `async def` test has its cluster on its own event loop, whichever plugin provides the loop."""

import asyncio

import pytest

from quorate.core.errors import UsageError
from quorate.hosts.testing.pytest_plugin import RunningCluster

pytestmark = pytest.mark.sockets


@pytest.fixture
def anyio_backend() -> str:
    """What the plugin of anyio runs its tests on."""
    return "asyncio"


async def uses(cluster: RunningCluster) -> None:
    """It writes and reads, beside tasks of the test's own."""
    assert cluster.loop is asyncio.get_running_loop()
    kv = cluster.hosts["a"].kv
    await asyncio.gather(*(asyncio.create_task(kv.put(f"k{n}", n)) for n in range(3)))
    assert [row.value for row in await kv.range("k")] == [0, 1, 2]
    with pytest.raises(UsageError, match="await the coroutine"):
        cluster.run(asyncio.sleep(0))


async def test_an_async_test_needs_no_other_plugin(quorate_cluster: RunningCluster) -> None:
    await uses(quorate_cluster)


@pytest.mark.anyio
async def test_with_the_plugin_of_anyio(quorate_cluster: RunningCluster) -> None:
    await uses(quorate_cluster)


@pytest.mark.anyio
@pytest.mark.quorate(hosts=3, virtual=True)
async def test_an_async_test_runs_in_virtual_time(quorate_cluster: RunningCluster) -> None:
    await quorate_cluster.hosts["b"].kv.put("a", 1)
    await asyncio.sleep(10)  # tidy-ok: in virtual time
    assert await quorate_cluster.hosts["c"].kv.get("a") == 1
