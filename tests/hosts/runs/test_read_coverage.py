"""Each read in the public API is recorded in a body, or refused, or reads only local state."""

import asyncio
import inspect
from collections import defaultdict
from unittest.mock import Mock

import pytest

import quorate
from quorate.core.version import COMMAND_VERSION_MIN
from quorate.hosts.client.runs import RemoteRunHandleService
from quorate.hosts.runs import call_matcher
from quorate.hosts.runs.body_calls import BodyCalls
from tests.async_tests import run_test
from tests.hosts.runs.hosts import pause
from tests.hosts.runs.test_recorded_reads import (
    READS,
    SEEN,
    UNCHANGED,
    UNLOADED_S,
    Shop,
    change,
    cluster_of,
    outcome,
    recorded_reads,
    start,
)
from tests.readme import api
from tests.scenarios import run_scenario

pytestmark = [
    pytest.mark.slow,
    pytest.mark.usefixtures("quick_unloading"),
    pytest.mark.runner(run=run_scenario, timeout_s=2000),
]


async def followed(host, read):
    result = read(await host.kv.follow())
    return await result if inspect.isawaitable(result) else result


REFUSED = {
    "Agent.reminders": lambda shop, _: shop.reminders(),
    "Agents.count": lambda shop, _: shop.agents.count(),
    "Agents.dead_letters": lambda shop, _: shop.agents.dead_letters(),
    "Agents.history": lambda shop, _: shop.agents.history("shop"),
    "Agents.hosts": lambda shop, _: shop.agents.hosts(),
    "Agents.list without await": lambda shop, _: bool(shop.agents.list()),
    "Agents.look": lambda shop, _: shop.agents.look("shop"),
    "Agents.monitor": lambda shop, _: shop.agents.monitor("shop"),
    "Agents.reports": lambda shop, _: shop.agents.reports(),
    "Agents.watch": lambda shop, _: anext(shop.agents.watch()),
    "Election.observe": lambda _, host: anext(host.election("e").observe()),
    "Election.watch": lambda _, host: anext(host.election("e").watch()),
    "EventLog.watch": lambda _, host: anext(host.store("s").events("log").watch()),
    "Followed.changed": lambda _, host: followed(host, lambda keys: keys.changed()),
    "Followed.copy": lambda _, host: followed(host, lambda keys: keys.copy()),
    "Followed.items": lambda _, host: followed(host, lambda keys: keys.items()),
    "Followed.values": lambda _, host: followed(host, lambda keys: keys.values()),
    "Host.leader": lambda _, host: host.leader,
    "Host.status": lambda _, host: host.status(),
    "KV.follow": lambda _, host: followed(host, lambda keys: keys.get("price")),
    "KV.watch": lambda _, host: anext(host.kv.watch()),
    "Members.get": lambda _, host: host.members.get("a"),
    "Members.list": lambda _, host: host.members.list(),
    "Partition.events": lambda _, host: anext(host.partition.events()),
    "Partition.wait_report": lambda _, host: host.partition.wait_report(1),
    "Queue.take": lambda _, host: anext(host.queue("q").take()),
    "Queue.work": lambda _, host: host.queue("q").work(str),
    "Registry.follow": lambda _, host: length_of(host.registry.follow()),
    "Registry.watch": lambda _, host: anext(host.registry.watch()),
    "Run.describe": lambda _, host: host.runs.get("r").describe(),
    "Run.not_undone": lambda _, host: host.runs.get("r").not_undone(),
    "Run.status": lambda _, host: host.runs.get("r").status,
    "Run.watch": lambda _, host: anext(host.runs.get("r").watch()),
    "Runs.list without await": lambda _, host: len(host.runs.list()),
    "Store.conflicts": lambda _, host: anext(host.store("s").conflicts()),
    "Store.on_change": lambda _, host: host.store("s").on_change(print),
    "Topic.watch": lambda _, host: anext(host.topic("t").watch()),
    "TopicWatch.work": lambda _, host: host.topic("t").watch(group="g").work(str),
    "a client's stream": lambda *_: RemoteRunHandleService(Mock(), "r").pieces(0, ""),
    "a stream": lambda shop, _: anext(shop.agents.get(Shop, "shop").words()),
    "a stream of an unknown class": lambda shop, _: anext(shop.agents.get("shop").words()),
}
RECORDED = {
    "AgentCache": "get get_or_compute",
    "Agents": "describe find inspect list whereis",
    "AgentState": "get get_entry keys",
    "Barrier": "waiting",
    "Breaker": "state",
    "Cache": "get get_or_compute",
    "Client": "health request",
    "Election": "holders leader",
    "EventLog": "read rebuild version",
    "Host": "health ok_to_stop request",
    "KV": "get get_many get_record range ttl",
    "Layer": "get",
    "Lock": "holders",
    "Numbers": "next",
    "Queue": "describe get list",
    "Registry": "count find list whereis",
    "Run": "pieces timeline",
    "Runs": "count list retention schedules",
    "Store": "get get_entry keys siblings",
    "Topic": "dead_letters info",
    "*": "contains value",
}
"""`test_recorded_*.py` and `test_repeated_work.py` replay these. `*` stands for any class."""
LOCAL = {
    "*": "statistics",
    "Agents": "classes kinds",
    "AgentState": "token",
    "Host": "check",
    "LocalLayer": "get keys",
    "Partition": "recent reports status",
    "Store": "versions_seen",
}
"""They report on this process, like a global variable."""
NOT_READS = {
    "*": """
        acquire add append cancel cas clear close decrement delete disable discard done enable
        extend fail forget increment insert invalidate operate promote publish purge put put_many
        ready register release remove reset resign retry revoke send set start stop update
        update_meta wait_lost
        counter events flag g_counter g_set lww_register map mv_register options or_map or_set
        pipeline pn_counter queue sequence session store topic two_phase_set
    """,
    "Agent": """
        check_state demonitor link monitor on_activate on_checkpoint on_cleanup on_down on_passivate
        on_reminder on_restore on_start on_stop remind timer unlink
    """,
    "Agents": """
        drain get move register_any reset_host restart set_capacity set_labels spawn stop_matching
        undrain
    """,
    "AgentProxy": "tell",
    "AgentState": "cached",
    "Barrier": "wait",
    "Client": "barrier breaker delete_store election limit lock resume semaphore shards singleton",
    "Election": "campaign",
    "EventLog": "version_of",
    "Host": """
        backup cache finalize_upgrade kill leave open snapshot transfer_leadership wait_stopped
    """,
    "KV": "delete_prefix namespace txn",
    "Leadership": "proclaim",
    "Lease": "when_lost",
    "Leases": "grant",
    "Limit": "take",
    "Members": "keep_voters readdress replace transfer",
    "Pool": "at prefer",
    "Registry": "keep_registered unregister",
    "Runs": "get pause_schedule resume_schedule schedule set_retention",
    "Supervisor": "children",
}
"""Writes, messages, hooks and the methods that return a handle."""
NOT_HANDLES = {"BackupInfo", "Cluster", "Event", "Fence", "Recovery", "Retry", "Stage"}


async def length_of(mapping):
    return len(await mapping)


def methods():
    """Yield the public methods of hosts, clients and their handles, as (classes, name)."""
    for cls in filter(inspect.isclass, api.public()):
        is_wrapper = cls.__module__.startswith(("quorate.hosts.sync", "quorate.sync"))
        is_chat = cls.__module__.startswith("quorate.hosts.ai")  # its methods are messages
        if is_wrapper or is_chat or issubclass(cls, BaseException) or cls.__name__ in NOT_HANDLES:
            continue
        for member in api.members(cls):
            if inspect.isroutine(getattr(cls, member.name, None)):
                yield [part.__name__ for part in cls.__mro__], member.name


def test_every_public_method_is_classified():
    known = defaultdict(set)
    for table in (RECORDED, LOCAL, NOT_READS):
        for cls, names in table.items():
            known[cls].update(names.split())
    for name in REFUSED:
        cls, _, method = name.partition(".")
        known[cls].add(method)
    unknown = [
        f"{classes[0]}.{name}"
        for classes, name in methods()
        if not any(name in known[cls] for cls in ("*", *classes))
    ]
    assert unknown == [], "record or refuse each new read in a body, and list it here"


async def error_of(read, shop, host):
    try:
        if inspect.isawaitable(result := read(shop, host)):
            await asyncio.wait_for(result, 1)
    except (quorate.UsageError, TimeoutError) as error:
        return str(error)
    return ""


async def refusals(shop, host):
    errors = {name: await error_of(read, shop, host) for name, read in REFUSED.items()}
    return [name for name, error in errors.items() if "Move the call into a step" in error]


async def test_a_body_refuses_what_it_cannot_record_and_a_step_does_not():
    async def body(shop, host):
        return await refusals(shop, host), await quorate.step("all", refusals, shop, host)

    async with cluster_of(1) as (_, host):
        in_body, in_step = await (await start(host, body))
        assert REFUSED.keys() - in_body == set(), "allowed"
        assert in_step == []


def test_injected_bug_no_read_is_refused(monkeypatch):
    monkeypatch.setattr(BodyCalls, "read_refusal", lambda *_: None)
    with pytest.raises(AssertionError, match="allowed"):
        run_test(test_a_body_refuses_what_it_cannot_record_and_a_step_does_not)


async def test_each_finite_read_leaves_a_record():
    async def body(shop, host):
        for name, read in (READS | UNCHANGED).items():
            before = len(recorded_reads(host))
            await outcome(read, shop, host)
            SEEN.extend([name] * (len(recorded_reads(host)) == before))

    async with cluster_of(1) as (_, host):
        await change(host, 1)
        await (await start(host, body))
        assert SEEN == []


async def test_a_full_journal_refuses_no_finite_read(monkeypatch):
    async def body(shop, host):
        for read in (READS | UNCHANGED).values():
            await outcome(read, shop, host)
        await host.request("cluster.status")
        return "read"

    async with cluster_of(1) as (_, host):
        await change(host, 1)
        monkeypatch.setattr(call_matcher, "CALLS_MAX", 0)
        assert await (await start(host, body)) == "read"


async def test_a_refusal_undoes_nothing():
    async def body(_, host):
        await quorate.step("book", int, undo=SEEN.append)
        await anext(host.kv.watch())

    async with cluster_of(1) as (_, host):
        run = await start(host, body)
        with pytest.raises(quorate.UsageError, match="cannot use a watch"):
            await run
        assert (SEEN, run.not_undone()) == ([], ["book"])


async def test_a_run_that_began_before_the_switch_keeps_its_watches():
    async def body(shop, host):
        count = len(shop.agents.list())
        await quorate.receive("go")
        return count, (await anext(host.kv.watch("price"))).value

    async with cluster_of(1, command_version_max=COMMAND_VERSION_MIN) as (_, host):
        run = await start(host, body)
        await host.finalize_upgrade()
        await pause(UNLOADED_S)
        await run.send("go")
        await pause(1)
        await host.kv.put("price", 5)
        assert await run == (1, 5)
