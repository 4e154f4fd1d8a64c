"""Common mistakes of new users get an error that says what to do."""

import asyncio
import inspect
from collections.abc import AsyncGenerator
from contextlib import AbstractAsyncContextManager, AbstractContextManager, asynccontextmanager
from pathlib import Path
from typing import Any, cast

import pytest

import quorate
import quorate.sync
from quorate.core.coordination.guards.limit import Budget
from quorate.core.errors import UnknownClass
from quorate.core.system.class_loader import load_class

pytestmark = [pytest.mark.sockets, pytest.mark.runner(run=asyncio.run)]


class Account(quorate.Agent):
    async def add(self, amount: int) -> int:
        return amount

    @quorate.durable
    async def pay(self) -> None:
        await cast(Any, quorate.step)(self.add, 1)

    @quorate.durable
    async def pay_without_a_name(self) -> None:
        await cast(Any, quorate.step)(self.add)

    async def lock_wrongly(self) -> None:
        with cast(Any, quorate.host_of(self).lock("l")):
            pass


@asynccontextmanager
async def one_host(folder: Path) -> AsyncGenerator[tuple[quorate.Host, str]]:
    """Yield a host and its admin address."""
    async with quorate.Host.open(folder / "a", listen="127.0.0.1:0", admin="127.0.0.1:0") as host:
        host.agents.register(Account)
        yield host, str(host.admin_address)


async def test_a_member_with_a_wrong_address(tmp_path: Path) -> None:
    async with one_host(tmp_path) as (host, admin):
        remedy = "peer address.*quorate member address b HOST:PORT"
        with pytest.raises(quorate.Unavailable, match=remedy):
            await host.members.add("b", admin, timeout=2)
        with pytest.raises(quorate.MembershipRefused, match=f"as staging.*{remedy}"):
            await host.members.add("b", host.address)


async def test_wrong_arguments_for_agents_and_steps(tmp_path: Path) -> None:
    async with one_host(tmp_path) as (host, admin), quorate.connect(admin) as client:
        for agents in cast(list[Any], [host.agents, client.agents]):
            with pytest.raises(quorate.UsageError, match=r'agents.get\(Account, "name"\)'):
                agents.get(Account)
        with pytest.raises(quorate.UsageError, match="args= must be a dict"):
            await host.agents.start(Account, "ann", args=cast(Any, (5,)))
        with pytest.raises(quorate.QuorateError, match="the name of the step is missing"):
            await host.agents.get(Account, "ann").pay()


async def test_a_client_that_dials_the_peer_port(tmp_path: Path) -> None:
    async with one_host(tmp_path) as (host, _):
        with pytest.raises(quorate.Unavailable, match="admin port, not its peer port"):
            await quorate.connect(str(host.address), timeout=2).start()


def test_a_sync_client_on_the_loop_of_its_host(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async def main() -> None:
        async with one_host(tmp_path) as (_, admin):
            with pytest.raises(quorate.Unavailable, match="blocked the event loop"):
                quorate.sync.connect(admin, timeout=1).start()
            async with quorate.connect(admin) as client:  # the host sees the dead connection first
                await client.kv.put("k", 1)

    asyncio.run(main())
    assert "prepare() first" not in caplog.text


def test_a_missing_module_mentions_pythonpath() -> None:
    with pytest.raises(UnknownClass, match="PYTHONPATH"):
        load_class("no_such_package.counters:Counter", object, "object")
    with pytest.raises(UnknownClass) as caught:
        load_class("json:Missing", object, "object")
    assert "PYTHONPATH" not in str(caught.value)


async def test_with_instead_of_async_with(tmp_path: Path) -> None:
    async with one_host(tmp_path) as (host, admin), quorate.connect(admin) as client:
        managers: list[Any] = [quorate.Cluster.local(1, folder=tmp_path)]
        for one in (host, client):
            managers += [one, one.lock("l"), one.semaphore("s", 2), one.session()]
            managers += [one.election("e").campaign(), one.breaker("b")]
            managers.append(one.limit("r", 5).take())
        for manager in managers:
            with pytest.raises(TypeError, match="async with"), manager:
                pass
            assert not hasattr(manager, "__enter__")
            assert not isinstance(manager, AbstractContextManager)
            assert inspect.isawaitable(manager) == isinstance(manager, Budget)
            assert inspect.getmembers(manager.__class__)


async def test_the_wrong_statement_in_an_agent_is_a_type_error(tmp_path: Path) -> None:
    async with one_host(tmp_path) as (_, admin), quorate.connect(admin) as client:
        with pytest.raises(TypeError, match="async with"):
            await client.agents.get(Account, "ann").lock_wrongly()


def test_async_with_on_a_sync_object(tmp_path: Path) -> None:
    async def enter(manager: Any) -> None:
        async with manager:
            pass

    with quorate.sync.Host("a", data=tmp_path, listen="127.0.0.1:0") as host:
        host.ready()
        managers = [host, host.lock("l"), host.semaphore("s", 2), host.session(), host.breaker("b")]
        for manager in (*managers, host.election("e").campaign(), host.limit("r", 5).take()):
            with pytest.raises(TypeError, match=r"write `with`|mean to use 'with'"):
                asyncio.run(enter(manager))
            assert not hasattr(manager, "__aenter__")
            assert not isinstance(manager, AbstractAsyncContextManager)


async def test_a_method_and_its_arguments_instead_of_a_call(tmp_path: Path) -> None:
    async with one_host(tmp_path) as (host, admin), quorate.connect(admin) as client:
        for runs in cast(list[Any], [host.runs, client.runs]):
            with pytest.raises(TypeError, match=r"runs.start\(\) takes a call on an agent's"):
                await runs.start(Account.pay, 1)
            with pytest.raises(TypeError, match=r"runs.schedule\(\) takes a call on an agent"):
                await runs.schedule("daily", Account.pay, 1, every=60)
        with pytest.raises(TypeError, match=r'write quorate.step\("name", function'):
            await host.agents.get(Account, "ann").pay_without_a_name()


@pytest.mark.quorate(hosts=3, virtual=True, seeds=1)
async def test_promoting_a_voter_changes_nothing_also_for_the_leader(quorate_cluster):
    for name, host in quorate_cluster.hosts.items():
        assert await host.members.promote(name) == host.members.get(name)
        assert host.configuration.voters == tuple(quorate_cluster.hosts)
        with pytest.raises(quorate.MembershipRefused):
            await host.members.promote("stranger")
