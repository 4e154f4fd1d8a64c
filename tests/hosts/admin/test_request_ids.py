"""`Idempotency-Key` and `--request-id`, from the request to the answer of a real host."""

from __future__ import annotations

import asyncio
from pathlib import Path

import aiohttp
import pytest

from quorate import Agent, Cancelled, Cluster, Host, durable, receive
from quorate.hosts.cli.main import main
from tests.hosts.client.world import until

ONCE = {"Idempotency-Key": '"order-7"'}


class Till(Agent):
    """Adds up what it is paid."""

    kind = "Till"

    async def pay(self, cents: int) -> int:
        total = await self.state.get("total", default=0) + cents
        await self.state.put("total", total)
        return total

    @durable
    async def wait(self) -> None:
        await receive("never")


async def twice(http: aiohttp.ClientSession, method: str, url: str, body: object) -> list[object]:
    """The answers to a request that is sent again."""
    answers: list[object] = []
    for _ in range(2):
        async with http.request(method, url, json=body, headers=ONCE) as answer:
            assert answer.status < 300, await answer.text()
            answers.append(await answer.json())
    return answers


def test_a_request_that_comes_again_is_done_once(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async def scenario() -> None:
        async with Host("a", data=tmp_path, admin="127.0.0.1:0") as host:
            await host.ready(20)
            await host.agents.start(Till, "till")
            await host.store("carts").put("other", 1)
            api = f"http://{host.admin_address}/v1"
            async with aiohttp.ClientSession() as http:
                for method, path, body in (
                    ("PUT", "kv/k", 1),
                    ("PUT", "kv/created?version=0", 1),
                    ("PUT", "stores/carts/keys/k", 1),
                    ("POST", "agents/till/call", {"method": "pay", "args": [250]}),
                ):
                    first, again = await twice(http, method, f"{api}/{path}", body)
                    assert again == first, path
            record = await host.kv.get_record("k")
            assert record is not None and record.version == 1
            for words in (("kv", "put", "k", "2"), ("store", "put", "carts", "k", "2")):
                for _ in range(2):
                    given = (*words, "--request-id", "order-8", "--admin", str(host.admin_address))
                    assert await asyncio.to_thread(main, list(given)) == 0
            out = capsys.readouterr().out.splitlines()
            assert out[0] == out[1]
            record = await host.kv.get_record("k")
            assert record is not None and record.version == 2

    asyncio.run(scenario())


WAIT = {"agent": "till", "method": "wait"}
CHANGES: dict[str, tuple[str, object]] = {
    "put_v1_kv_key": ("kv/k", 1),
    "delete_v1_kv_key": ("kv/k", None),
    "put_v1_stores_store_keys_key": ("stores/carts/keys/k?consistency=strong", 1),
    "post_v1_stores_store_promote": ("stores/carts/promote", {"key": "k"}),
    "delete_v1_stores_store_keys_key": ("stores/carts/keys/k?consistency=strong", None),
    "post_v1_leases": ("leases", {"ttl": 60}),
    "post_v1_leases_lease_keepalive": ("leases/{lease}/keepalive", None),
    "delete_v1_leases_lease": ("leases/{lease}", None),
    "post_v1_agents": ("agents", {"class": "Till", "name": "till"}),
    "post_v1_agents_name_call": ("agents/till/call", {"method": "pay", "args": [250]}),
    "put_v1_agents_name_meta": ("agents/till/meta", {"city": "Bern"}),
    "post_v1_dead_letters_id_retry": ("dead-letters/{letter}/retry", None),
    "post_v1_runs": ("runs", WAIT),
    "post_v1_runs_id_send": ("runs/post_v1_runs/send", {"name": "note"}),
    "post_v1_runs_id_cancel": ("runs/post_v1_runs/cancel", None),
    "post_v1_runs_id_retry": ("runs/post_v1_runs/retry", None),
    "delete_v1_runs_id": ("runs/nothing", None),
    "put_v1_run_retention": ("run-retention", {"seconds": 3600}),
    "put_v1_schedules_name": ("schedules/daily", {**WAIT, "every": 86_400}),
    "post_v1_schedules_name_pause": ("schedules/daily/pause", None),
    "post_v1_schedules_name_resume": ("schedules/daily/resume", None),
    "delete_v1_schedules_name": ("schedules/daily", None),
    "post_v1_queues_name_jobs": ("queues/other/jobs", {"value": 1}),
    "post_v1_queues_name_jobs_batch": ("queues/other/jobs:batch", {"values": [1, 2]}),
    "put_v1_queues_name": ("queues/other", {"key_limit": 2}),
    "delete_v1_queues_name": ("queues/other", None),
    "post_v1_queues_name_jobs_purge": ("queues/other/jobs:purge", {}),
    "post_v1_queues_name_jobs_retry": ("queues/other/jobs:retry", None),
    "post_v1_queues_name_jobs_id_extend": ("queues/q/jobs/extend/extend", None),
    "post_v1_queues_name_jobs_id_done": ("queues/q/jobs/done/done", None),
    "post_v1_queues_name_jobs_id_fail": ("queues/q/jobs/fail/fail", None),
    "post_v1_queues_name_jobs_id_retry": ("queues/q/jobs/fail/retry", None),
    "post_v1_queues_name_jobs_id_cancel": ("queues/q/jobs/fail/cancel", None),
    "post_v1_queues_name_jobs_id_release": ("queues/q/jobs/release/release", None),
    "put_v1_topics_name": ("topics/news", {"ttl": 60}),
    "post_v1_topics_name_messages": ("topics/news/messages?consistency=strong", {"subject": "s"}),
    "post_v1_topics_name_dead_letters_id_retry": (
        f"topics/news/dead-letters/{'0' * 16}-{'0' * 16}/retry",
        None,
    ),
    "delete_v1_topics_name_listeners_listener": ("topics/news/listeners/nobody", None),
    "delete_v1_topics_name_messages": ("topics/news/messages", None),
    "delete_v1_topics_name": ("topics/news", None),
    "delete_v1_limits_name": ("limits/api", None),
    "delete_v1_breakers_name": ("breakers/api", None),
    "put_v1_hosts_id_labels": ("hosts/b/labels", {"disk": "fast"}),
    "put_v1_hosts_id_capacity": ("hosts/b/capacity", {"slots": 100}),
    "post_v1_hosts_id_reset": ("hosts/b/reset", None),
    "post_v1_agents_name_move": ("agents/till/move", {"to": "b"}),
    "delete_v1_agents_name": ("agents/till", None),
    "post_v1_agents_stop_matching": ("agents:stop-matching", {"text": "nobody"}),
    "post_v1_hosts_id_drain": ("hosts/a/drain", {}),
    "post_v1_members": ("members", {"id": "c", "address": "127.0.0.1:1", "role": "learner"}),
    "post_v1_members_member_promote": ("members/b/promote", None),
    "put_v1_members_member_address": ("members/c/address", {"address": "127.0.0.1:2"}),
    "delete_v1_members_member": ("members/c", None),
    "post_v1_leader_transfer": ("leader:transfer", {}),
    "post_v1_upgrade_finalize": ("upgrade:finalize", None),
    "post_v1_disk_compact": ("disk:compact", None),
    "put_v1_disk_history_limit": ("disk/history-limit", {"bytes": 1 << 30}),
    "post_v1_snapshots": ("snapshots", None),
    "post_v1_backup": ("backup", None),
}
"""Operation -> a request that may come twice; in the order in which they are sent."""
TELLS_OF_THE_HOST = (
    "post_v1_snapshots",
    "post_v1_backup",
    "stores",
    "topics_name_messages",
    "disk_compact",
)


def test_whatever_changes_something_may_be_sent_again_to_another_host() -> None:
    async def scenario() -> None:
        async with Cluster.local(2, admin="127.0.0.1:0") as cluster:
            for host in cluster.hosts.values():
                host.agents.register(Till)
                await host.agents.ready(20)
                host.store("carts")
            apis = [f"http://{host.admin_address}/v1" for host in cluster.hosts.values()]
            async with aiohttp.ClientSession() as http:
                async with http.get(f"{apis[0]}/openapi.json") as page:
                    paths = (await page.json())["paths"]
                methods = {
                    one["operationId"]: (method, {each["name"] for each in one["parameters"]})
                    for path in paths.values()
                    for method, one in path.items()
                    if method != "get"
                }
                del methods["post_v1_queues_name_jobs_take"]  # a lost take expires
                for verb in ("take", "done", "fail", "extend", "release"):  # see test_groups.py
                    del methods[f"post_v1_topics_name_messages_{verb}"]
                assert methods.keys() == CHANGES.keys(), "say here how it may be sent twice"
                lease = letter = ""
                for name, (path, body) in CHANGES.items():
                    if (verb := name.partition("jobs_id_")[2]) not in ("", "retry", "cancel"):
                        queue = cluster.hosts["a"].queue("q", retry=1)
                        await queue.put(1, request_id=verb)
                        body = {"token": (await anext(queue.take(ttl=600))).token}
                    if name == "post_v1_dead_letters_id_retry":
                        agents = cluster.hosts["a"].agents
                        agents.get("till").options(delivery="at_least_once", retry=1).tell.pay("x")
                        await until(agents.dead_letters)
                        letter = agents.dead_letters()[0].id
                    method, taken = methods[name]
                    assert "Idempotency-Key" in taken or name.endswith("keepalive")
                    key, told = {"Idempotency-Key": name}, list[str]()
                    for api in apis:
                        url = f"{api}/{path.format(lease=lease, letter=letter)}"
                        async with http.request(method, url, json=body, headers=key) as answer:
                            told.append(repr(await answer.read()))
                            assert answer.status < 300, f"{name}: {told}"
                            if name == "post_v1_leases":
                                lease = (await answer.json())["lease"]
                    if name == "post_v1_runs_id_cancel":
                        with pytest.raises(Cancelled):
                            await cluster.hosts["a"].runs.get("post_v1_runs")
                    of_the_host = any(part in name for part in TELLS_OF_THE_HOST)
                    assert told[0] == told[1] or of_the_host, name

    asyncio.run(scenario())
