"""`Idempotency-Key` and `--request-id`, from the request to the answer of a real host."""

import asyncio
from pathlib import Path

import aiohttp
import pytest

from quorate import Cancelled, Cluster, Host
from quorate.hosts.cli.main import main
from tests.hosts.client.cluster_support import until
from tests.hosts.server.request_ids_support import CHANGES, Till

pytestmark = pytest.mark.sockets

ONCE = {"Idempotency-Key": '"order-7"'}


async def twice(http: aiohttp.ClientSession, method: str, url: str, body: object) -> list[object]:
    """The answers to a request that is sent again."""
    answers: list[object] = []
    for _ in range(2):
        async with http.request(method, url, json=body, headers=ONCE) as answer:
            assert answer.status < 300, await answer.text()
            answers.append(await answer.json())
    return answers


@pytest.mark.runner(run=asyncio.run)
async def test_a_request_that_comes_again_is_done_once(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async with Host("a", data=tmp_path, admin="127.0.0.1:0") as host:
        await host.ready(20)
        await host.agents.start(Till, "till")
        await host.store("carts", consistency="eventual").put("other", 1)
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


TELLS_OF_THE_HOST = (
    "post_v1_snapshots",
    "post_v1_backup",
    "stores",
    "topics_name_messages",
    "disk_compact",
)


@pytest.mark.runner(run=asyncio.run)
async def test_a_mutating_request_can_be_resent_to_another_host() -> None:
    async with Cluster.local(2, admin="127.0.0.1:0") as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Till)
            await host.agents.ready(20)
            host.store("carts", consistency="eventual")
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
                if "_v1_dead_letters_id" in name:
                    agents = cluster.hosts["a"].agents
                    agents.get("till").options(delivery="at_least_once", retry=1).tell.pay("x")
                    await until(agents.dead_letters)
                    letter = agents.dead_letters()[0].id
                if name == "post_v1_members_member_replace":
                    await cluster.hosts["a"].members.add("d", "127.0.0.1:1", role="learner")
                    body = {"id": "b", "address": cluster.hosts["b"].address}
                if body == {"lease": "{lease}"}:
                    body = {"lease": lease}
                method, taken = methods[name]
                assert "Idempotency-Key" in taken or name.endswith("keepalive")
                key, bodies = {"Idempotency-Key": name}, list[str]()
                for api in apis:
                    url = f"{api}/{path.format(lease=lease, letter=letter)}"
                    async with http.request(method, url, json=body, headers=key) as answer:
                        bodies.append(repr(await answer.read()))
                        assert answer.status < 300, f"{name}: {bodies}"
                        if name == "post_v1_leases":
                            lease = (await answer.json())["lease"]
                if name == "post_v1_runs_id_cancel":
                    with pytest.raises(Cancelled):
                        await cluster.hosts["a"].runs.get("post_v1_runs")
                of_the_host = any(part in name for part in TELLS_OF_THE_HOST)
                assert bodies[0] == bodies[1] or of_the_host, name
