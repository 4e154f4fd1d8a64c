"""The session of the OpenAI Agents SDK and the store of py-key-value, in virtual time."""

import asyncio
import importlib
import sys
from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from agents.memory import Session

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.group.group import Group
from quorate.hosts.adapters import kv_helpers, openai_agents
from quorate.key_value import QuorateStore
from quorate.openai_agents import QuorateSession
from tests.hosts.adapters import contracts
from tests.hosts.adapters.contracts import said
from tests.scenarios import FAST, run_scenario


def on_hosts(story: Callable[..., Awaitable[None]], count: int) -> None:
    async def whole() -> None:
        async with VirtualCluster.local(count, **FAST) as cluster:
            await story(*cluster.hosts.values())

    run_scenario(whole())


pytestmark = [pytest.mark.slow, pytest.mark.runner(1, run=on_hosts)]


async def elapse(seconds: float) -> None:
    await asyncio.sleep(seconds)  # tidy-ok: virtual time


async def stored(host: quorate.Host, namespace: str = "openai_agents") -> list[str]:
    return [row.key async for row in host.kv.namespace(namespace).range()]


@pytest.mark.heavy_if(lambda count: count == 5)
@pytest.mark.parametrize(("count", "ttl"), [(1, None), (3, 3600), (5, None)])
def test_a_session_agrees_with_a_list(monkeypatch, count: int, ttl: float | None) -> None:
    monkeypatch.setattr(openai_agents, "PAGE_BATCHES", 3)
    on_hosts(
        lambda *hosts: contracts.session_agrees_with_a_list(hosts[-1], count, 60, ttl=ttl), count
    )


def test_a_runner_remembers_earlier_turns() -> None:
    on_hosts(lambda host: contracts.a_runner_remembers(host, host), 1)


async def share(*hosts: quorate.Host) -> None:
    await contracts.writers_and_poppers_share_a_session(list(hosts), "shared", 5)
    assert await stored(hosts[0]) == []


def test_callers_share_a_session() -> None:
    on_hosts(share, 3)


def test_injected_bug_the_head_is_not_compared(monkeypatch) -> None:
    txn = kv_helpers.Rows.txn
    monkeypatch.setattr(kv_helpers.Rows, "txn", lambda self, *parts: txn(self, parts[-1]))
    with pytest.raises(AssertionError):
        on_hosts(share, 3)


async def test_a_lost_answer_repeats_nothing(host: quorate.Host, /, monkeypatch) -> None:
    session, store = QuorateSession("s", host), QuorateStore(host)
    await session.add_items(said(1))
    propose, calls = Group.propose, []

    async def lossy(*args: Any) -> Any:
        answer = await propose(*args)
        calls.append(answer)
        if len(calls) % 2:
            raise quorate.OutcomeUnknown("the leader changed")
        return answer

    monkeypatch.setattr(Group, "propose", lossy)
    await session.add_items(said(2, 3))
    assert await session.pop_item() == said(3)[0]
    assert await session.get_items() == said(1, 2)
    await store.put("k", {})
    assert await store.delete("k") and len(calls) >= 8


@pytest.mark.parametrize("is_checked", [True, False], ids=["checked", "injected_bug"])
def test_a_read_of_several_pages_sees_one_state(monkeypatch, is_checked: bool) -> None:
    monkeypatch.setattr(openai_agents, "PAGE_BATCHES", 2)
    if not is_checked:
        monkeypatch.setattr(QuorateSession, "_check_no_removal", lambda *_: elapse(0))

    async def story(host: quorate.Host) -> None:
        session, page = QuorateSession("s", host), kv_helpers.Rows.page

        async def page_then_change(*args: Any, **options: Any) -> Any:
            found = await page(*args, **options)
            monkeypatch.setattr(kv_helpers.Rows, "page", page)
            await session.pop_item()
            await session.pop_item()
            await session.add_items(said("new"))
            return found

        for number in range(3):
            await session.add_items(said(number))
        monkeypatch.setattr(kv_helpers.Rows, "page", page_then_change)
        assert await session.get_items() == said(0, "new", *([] if is_checked else [2]))

    on_hosts(story, 1)


async def expire(host: quorate.Host) -> None:
    session = QuorateSession("s", host, ttl=2)
    for number in range(8):
        await session.add_items(said(number))
        await elapse(1.5)
        assert await session.get_items() == said(*range(number + 1))
    await elapse(1)
    assert (await session.get_items(), await session.pop_item()) == ([], None)
    await session.add_items(said("again"))
    assert await session.get_items() == said("again")
    await elapse(4)
    assert await stored(host) == []


@pytest.mark.parametrize("renewal_s", [0.5, 1.7])
def test_a_session_expires_whole_after_its_last_change(monkeypatch, renewal_s: float) -> None:
    monkeypatch.setattr(openai_agents, "RENEWAL_S_MIN", renewal_s)
    monkeypatch.setattr(openai_agents, "MARGIN_S", 0.1)
    on_hosts(expire, 1)
    monkeypatch.setattr(QuorateSession, "_rewrite", lambda *_: elapse(0))  # an injected bug
    with pytest.raises(quorate.NotFound, match="clear the session"):
        on_hosts(expire, 1)


async def test_clearing_removes_what_an_interrupted_call_left_and_spares_new_items(
    host: quorate.Host, /, monkeypatch
) -> None:
    session, folders = QuorateSession("s", host), kv_helpers.Rows.folders
    await session.add_items(said("left behind"))
    await host.kv.namespace("openai_agents").delete("s/~")
    await session.add_items(said("old"))

    async def add_first(*args: Any) -> Any:
        await QuorateSession("s", host).add_items(said("new"))
        async for folder in folders(*args):
            yield folder

    monkeypatch.setattr(kv_helpers.Rows, "folders", add_first)
    await session.clear_session()
    assert await session.get_items() == said("new") and len(await stored(host)) == 2


@pytest.mark.heavy_if(lambda count: count == 5)
@pytest.mark.parametrize("count", [1, 3, 5])
def test_a_store_agrees_with_a_dict(count: int) -> None:
    on_hosts(lambda *h: contracts.store_agrees_with_a_dict(QuorateStore(h[-1]), count, 40), count)


def test_a_store_takes_large_batches() -> None:
    on_hosts(lambda host: contracts.store_takes_large_batches(QuorateStore(host)), 1)


async def test_values_can_be_larger_than_a_page(host: quorate.Host, /) -> None:
    await contracts.large_values_fit(host, 15 << 20)
    with pytest.raises(quorate.LimitExceeded):
        await QuorateSession("s", host).add_items(said("x" * (33 << 20)))
    assert await stored(host) == []


async def test_the_cluster_deletes_expired_entries(host: quorate.Host, /) -> None:
    store = QuorateStore(host, default_collection="c", seed={"c": {"kept": {}}})
    await store.put("brief", {}, ttl=1e-6)
    assert await store.keys() == ["kept"]
    await store.put("later", {}, ttl=2)
    await elapse(3)
    assert await stored(host, "key_value") == ["c/kept"]


async def test_invalid_session_and_store_arguments_are_refused(host: quorate.Host, /) -> None:
    assert isinstance(QuorateSession("s", host), Session)
    for make in (
        lambda: QuorateSession(7, host),
        lambda: QuorateSession("s", "127.0.0.1:1"),
        lambda: QuorateSession("s", host, ttl=0),
        lambda: QuorateSession("s", host, ttl="1"),
        lambda: QuorateSession("s", host, namespace="quorate"),
        lambda: QuorateStore(host, namespace=""),
        lambda: QuorateStore(host, token="t"),
    ):
        with pytest.raises(quorate.UsageError):
            make()
    with pytest.raises(TypeError):
        await QuorateSession("s", host).add_items([*said(1), {"content": object()}])
    assert await stored(host) == []


@pytest.mark.parametrize(
    ("name", "needs"),
    [("openai_agents", "agents.items"), ("key_value", "key_value.aio.stores.base")],
)
def test_a_missing_package_names_the_extra(monkeypatch, name: str, needs: str) -> None:
    monkeypatch.delitem(sys.modules, f"quorate.{name}")
    monkeypatch.delitem(sys.modules, f"quorate.hosts.adapters.{name}")
    monkeypatch.setitem(sys.modules, needs, None)
    with pytest.raises(ModuleNotFoundError, match=rf"\.\[{name.replace('_', '-')}\]"):
        importlib.import_module(f"quorate.{name}")
