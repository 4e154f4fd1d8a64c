"""Real hosts with an admin port, and ways to observe their methods or make them fail."""

import asyncio
import importlib
import pkgutil
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from tempfile import TemporaryDirectory
from typing import Any
from unittest.mock import AsyncMock, Mock

import aiohttp
import pytest

from quorate import Host
from quorate.hosts import server as admin
from quorate.hosts.node.membership.client_redirect import ADMIN_NAMESPACE, admin_address
from tests.hosts.client.cluster_support import until
from tests.scenarios import FAST, run_real

SETTINGS = {**FAST, "admin": "127.0.0.1:0", "listen": "127.0.0.1:0", "timeout_s": 60}

Scenario = Callable[[Host, aiohttp.ClientSession, str], Awaitable[None]]


@asynccontextmanager
async def served(host_id: str = "a", **settings: Any) -> AsyncIterator[Host]:
    """Start a cluster of one, or with `join=True` a host that waits to be added.

    The cluster has announced its admin address, so only the test changes its revision.
    """
    with TemporaryDirectory() as folder:
        host = Host(host_id, data=folder, **SETTINGS | settings)
        await host.start()
        try:
            if not host.settings.join:
                await host.ready(60)
                await until(lambda: admin_address(host.runtime, host_id))
            yield host
        finally:
            await host.stop(hand_over=False)


@asynccontextmanager
async def added(host: Host, host_id: str, role: Any = "learner") -> AsyncIterator[Host]:
    """Add a new host to the cluster of `host`, and wait until `host` knows its admin address."""
    async with served(host_id, join=True) as new:
        await host.members.add(host_id, new.address, role=role, timeout=60)
        await until(lambda: admin_address(host.runtime, host_id))
        yield new


def run(scenario: Scenario, **settings: Any) -> None:
    """Run `scenario(host, http, base_url)` against a new cluster of one."""

    async def whole() -> None:
        async with served(**settings) as host, aiohttp.ClientSession() as http:
            await scenario(host, http, f"http://{host.admin_address}")

    run_real(whole())


def spy(owner: object, method: str, **behaviour: Any) -> AsyncMock:
    """Record the calls of an async method. `side_effect` or `return_value` replaces it."""
    real = getattr(owner, method)

    async def call(*args: Any, **kwargs: Any) -> Any:
        return await real(*args, **kwargs)

    mock = AsyncMock(wraps=call, **behaviour)
    setattr(owner, method, mock)
    return mock


def record_calls(host: Host) -> list[Any]:
    """Return a live list of the host's calls about keys, members, leadership and snapshots."""
    calls = Mock()
    for owner, methods in (
        (host.kv, ("get_record", "put", "delete", "txn")),
        (host.members, ("add", "readdress", "remove")),
        (host, ("transfer_leadership", "snapshot")),
    ):
        for method in methods:
            calls.attach_mock(spy(owner, method), method)
    return calls.mock_calls


async def hang(*args: Any, **kwargs: Any) -> None:
    """A `side_effect` that never returns."""
    await asyncio.Event().wait()


def override_status(host: Host, **fields: Any) -> None:
    """Replace fields of `host.status()`, and undo earlier replacements."""
    host.status = lambda: Host.status(host) | fields


async def announce(host: Host, other_id: str, address: str) -> None:
    """Record the admin address of another host, as that host would."""
    await host.kv.namespace(ADMIN_NAMESPACE, reserved=True).put(other_id, address)


def forget_history(host: Host, oldest_revision: int) -> None:
    """Make the revisions before `oldest_revision` unavailable to watches."""
    host.runtime.group.machine._events.oldest_revision = oldest_revision


async def contents(host: Host) -> dict[str, Any]:
    """Return all keys and their values."""
    return {record.key: record.value async for record in host.kv.range()}


def admin_log(caplog: pytest.LogCaptureFixture) -> list[str]:
    """Return the messages that the admin API has logged."""
    return [one.getMessage() for one in caplog.records if one.name.startswith("quorate.admin")]


def patch_global(monkeypatch: pytest.MonkeyPatch, name: str, value: object) -> None:
    """Replace a global in every module of the API that defines or imports it."""
    for found in pkgutil.walk_packages(admin.__path__, f"{admin.__name__}."):
        importlib.import_module(found.name)
    modules = [
        module
        for path, module in sys.modules.items()
        if path.startswith(("quorate.hosts.server.", "quorate.hosts.operations."))
        and name in vars(module)
    ]
    assert modules, f"no module of the API has {name}"
    for module in modules:
        monkeypatch.setattr(module, name, value)
