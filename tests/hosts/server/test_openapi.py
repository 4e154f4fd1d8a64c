"""The OpenAPI document is accurate: each operation is called on a real host and validated."""

import json
from typing import Any

import aiohttp
import pytest
from jsonschema import Draft202012Validator

import quorate
from quorate.hosts.operations.fields import Object
from quorate.hosts.operations.operation import EVENTS, JSON, PARAMETER
from quorate.hosts.server.openapi import document, load_examples
from quorate.hosts.server.server import OPERATIONS
from tests.hosts.client.cluster_support import Shop, hosts, scenario
from tests.hosts.server.real_hosts import (
    run,
    served,
)
from tests.hosts.server.support import furnish

pytestmark = pytest.mark.sockets


def _closed(part: dict[str, Any]) -> dict[str, Any]:
    """Makes validation fail on fields that the OpenAPI document does not describe."""
    return {"additionalProperties": False, **part} if "properties" in part else part


PAGE = json.loads(json.dumps(document(OPERATIONS, "0")), object_hook=_closed)
WITHOUT_SHAPE = ("/v1/statistics", "/v1/overview", "/v1/openapi.json")
"""Their fields are not part of the stable API."""
NEED_OTHERS = {
    "POST /v1/members",
    "POST /v1/members/{member}/promote",
    "PUT /v1/members/{member}/address",
    "DELETE /v1/members/{member}",
    "POST /v1/members/{member}/replace",
    "PUT /v1/members:voters",
    "POST /v1/leader:transfer",
    "POST /v1/upgrade:finalize",
}
"""Operations that need a second host."""


def faults(value: Any, schema: Any) -> list[str]:
    validator = Draft202012Validator({**schema, "components": PAGE["components"]})
    return [f"{one.json_path}: {one.message:.200}" for one in validator.iter_errors(value)]


class Tour:
    """Everything in a path is called "x", unless it is named."""

    def __init__(self, http: aiohttp.ClientSession, url: str) -> None:
        self._http, self._url = http, url
        self.asked: set[str] = set()
        self.wrong: list[str] = []

    async def __call__(self, what: str, body: Any = None, *, no: int = 0, **named: str) -> Any:
        """`no`: the status of the refusal that is expected."""
        what, _, query = what.partition("?")
        method, path = what.split()
        documented, found = PAGE["paths"][path][method.lower()], list[str]()
        if body is not None:
            found += faults(body, documented["requestBody"]["content"][JSON]["schema"])
        url = self._url + PARAMETER.sub(lambda one: named.get(one[1], "x"), path)
        async with self._http.request(method, f"{url}?timeout=60&{query}", json=body) as answer:
            assert answer.status == no if no else answer.ok, (what, await answer.text())
            response = documented["responses"][str(answer.status)]
            response = PAGE["components"]["responses"]["Problem"] if no else response
            content = response["content"][answer.content_type]
            if answer.content_type == EVENTS:
                kind, value = await _first_event(answer)
                found += faults(value, content["x-events"][kind])
            elif answer.content_type.endswith("json"):
                found += faults(value := await answer.json(), content["schema"])
            else:
                value = await answer.read()
        self.asked.add(what)
        self.wrong += [f"{what}: {one}" for one in found]
        return value


async def _first_event(answer: aiohttp.ClientResponse) -> tuple[str, Any]:
    fields: dict[str, str] = {}
    while fields.get("data", "{}") == "{}":
        name, _, text = (await anext(aiter(answer.content))).decode().strip().partition(": ")
        fields[name] = text
    return fields["event"], json.loads(fields["data"])


async def _make(ask: Tour) -> None:
    call = {"agent": "x", "method": "unlucky"}
    await ask("PUT /v1/kv/{key}?version=0", 1, no=412)
    await ask("PUT /v1/kv/{key}?ttl=600", 1, key="y")
    await ask("POST /v1/ttl/{key}", {"ttl": 900}, key="y")
    await ask("PUT /v1/stores/{store}/keys/{key}", [1])
    await ask("POST /v1/stores/{store}/promote", {"key": "x"})
    await ask("POST /v1/stores/{store}/drop", store="none")
    await ask("POST /v1/cluster:resume")
    await ask("POST /v1/agents/{name}/call", {"method": "note", "tell": True}, name="nobody")
    await ask("POST /v1/agents/{name}/call", {"method": "note", "args": [2]})
    await ask("POST /v1/dead-letters/{id}/retry", id="nothing", no=404)
    await ask("DELETE /v1/dead-letters/{id}", id="nothing", no=404)
    await ask("POST /v1/agents/{name}/move", {"to": "a"})
    await ask("PUT /v1/agents/{name}/meta", {"city": "Bern"})
    await ask("POST /v1/agents/{name}/restart")
    await ask("PUT /v1/hosts/{id}/labels", {"zone": "eu"}, id="a")
    await ask("PUT /v1/hosts/{id}/capacity", {"slots": 100}, id="a")
    await ask("POST /v1/hosts/{id}/drain", {"undo": True}, id="a")
    await ask("POST /v1/hosts/{id}/reset", id="a")
    await ask("POST /v1/runs/{id}/send", {"name": "count", "value": 1})
    run_id = (await ask("POST /v1/runs", {**call, "delay": 3600}))["id"]
    await ask("POST /v1/runs/{id}/retry", {}, id="nothing", no=404)
    await ask("POST /v1/runs/{id}/cancel", id=run_id)
    await ask("PUT /v1/run-retention", {"seconds": 3600})
    await ask("PUT /v1/schedules/{name}", {**call, "every": 86_400})
    await ask("POST /v1/schedules/{name}/pause")
    await ask("POST /v1/schedules/{name}/resume")
    await ask("PUT /v1/topics/{name}", {"ttl": 3600})
    await ask("POST /v1/topics/{name}/messages?consistency=strong", {"subject": "s", "value": 1})
    for verb in ("extend", "release", "fail", "done"):
        await ask("POST /v1/topics/{name}/messages", {"subject": "s", "value": 2})
        taken = await ask("POST /v1/topics/{name}/messages:take", {"group": "http", "after": 0})
        await ask("POST /v1/topics/{name}/messages:" + verb, {"token": taken["token"]})
    await ask("POST /v1/topics/{name}/dead-letters/{id}/retry", id=f"{'0' * 16}-{'0' * 16}")
    await ask("DELETE /v1/topics/{name}/dead-letters/{id}", id=f"{'0' * 16}-{'0' * 16}")
    for verb in ("extend", "release", "fail", "done"):
        await ask("POST /v1/queues/{name}/jobs", {"value": 2, "priority": "low"})
        job = (await ask("POST /v1/queues/{name}/jobs:take", {"ttl": 600}))["job"]
        await ask("POST /v1/queues/{name}/jobs/{id}/" + verb, {"token": job["token"]}, id=job["id"])
    await ask("POST /v1/queues/{name}/jobs/{id}/retry", id="nothing", no=404)
    await ask("PUT /v1/queues/{name}", {"key_limit": 2})
    await ask("POST /v1/queues/{name}/jobs:batch", {"values": [1, 2], "key": "k", "expires": 600})
    await ask("POST /v1/queues/{name}/jobs:purge", {"status": "failed"})
    await ask("POST /v1/queues/{name}/jobs:retry")
    await ask("POST /v1/disk:compact")
    await ask("PUT /v1/disk/history-limit", {"bytes": 1 << 30})
    await ask("POST /v1/snapshots")
    await ask("POST /v1/backup")


async def _end(ask: Tour) -> None:
    lease = (await ask("POST /v1/leases", {"ttl": 600}))["lease"]
    start = {"class": f"{Shop.__module__}:Shop", "name": "y", "owners": [{"lease": lease}]}
    await ask("POST /v1/agents", {**start, "place_within": 60})
    await ask("POST /v1/agents:stop-matching", {"text": "*y*"})
    await ask("PUT /v1/names/{name}", {"value": 1, "lease": lease}, name="billing")
    for path in ("/v1/locks/{name}", "/v1/elections/{name}"):
        await ask(f"POST {path}", {"lease": lease})
        await ask(f"DELETE {path}?lease={lease}")
    steps = [{"op": op, "key": "y"} for op in ("get", "get_prefix", "delete")]
    comparison = {"key": "y", "target": "version", "operator": ">", "operand": 0}
    put = {"op": "put", "key": "y", "value": 1, "lease": lease}
    await ask("POST /v1/kv:txn", {"if": [comparison], "then": [put, *steps]})
    await ask("POST /v1/leases/{lease}/keepalive", lease=lease)
    await ask("POST /v1/queues/{name}/jobs/{id}/cancel", id="nothing")
    await ask("DELETE /v1/runs/{id}", id="nothing")
    for path, methods in PAGE["paths"].items():
        if "delete" in methods and "{member}" not in path and f"DELETE {path}" not in ask.asked:
            await ask(f"DELETE {path}", lease=lease)


@scenario
async def test_every_operation_answers_as_the_page_says() -> None:
    async with hosts(session_lease_s=600) as cluster, aiohttp.ClientSession() as http:
        host = cluster.hosts["a"]
        ask = Tour(http, f"http://{host.admin_address}")
        await furnish(host)
        await _make(ask)
        await ask("GET /v1/watch?from_revision=1")
        await ask("GET /v1/topics/{name}/watch?after=0")
        await ask("GET /v1/hosts/{id}", id="a")
        await ask("GET /v1/members/{member}/ok-to-stop", member="a")
        await ask("GET /v1/kv:get-many?keys=x&keys=y")
        await ask("GET /v1/client", no=400)
        async with host.lock("x", ttl=600), host.election("x").campaign(1, ttl=600):
            for path, methods in PAGE["paths"].items():
                if "get" in methods and f"GET {path}" not in ask.asked:
                    await ask(f"GET {path}")
        await _end(ask)
    assert not ask.wrong, "the types in hosts/operations say otherwise:\n" + "\n".join(ask.wrong)
    there = {f"{one.method} {one.path.replace('+', '')}" for one in OPERATIONS}
    assert there - ask.asked == NEED_OTHERS


@pytest.mark.runner(run=run)
async def test_membership_operations_answer_as_documented(
    host: quorate.Host, http: aiohttp.ClientSession, url: str, /
) -> None:
    ask = Tour(http, url)
    async with served("x", join=True) as other:
        await ask("POST /v1/members", {"id": "x", "address": other.address, "role": "learner"})
        await ask("POST /v1/members/{member}/promote")
        await ask("PUT /v1/members/{member}/address", {"address": other.address})
        await ask("POST /v1/leader:transfer", {})
        await ask("POST /v1/upgrade:finalize")
        await ask("PUT /v1/members:voters", {"count": 3, "silent_s": 60})
        new = {"id": "x", "address": other.address}
        await host.members.add("gone", "127.0.0.1:1", role="learner")
        await ask("POST /v1/members/{member}/replace", new, member="gone")
        await ask("DELETE /v1/members/{member}")
    assert (ask.asked, ask.wrong) == (NEED_OTHERS, [])


class Cart(quorate.Agent):
    kind = "cart"

    async def add(self, sku: str, qty: int = 1) -> int:
        return qty

    @quorate.durable
    async def checkout(self) -> str:
        return await quorate.receive("payment")


@scenario
async def test_the_examples_work_on_a_real_host() -> None:
    async with hosts(session_lease_s=600) as cluster, aiohttp.ClientSession() as http:
        host = cluster.hosts["a"]
        host.store("profiles", consistency="eventual")
        host.agents.register(Cart)
        await host.agents.ready(60)
        answers = {}
        for name in load_examples():
            operation = next(one for one in OPERATIONS if one.name == name)
            path = operation.path.replace("+}", "}")
            documented = PAGE["paths"][path][operation.method.lower()]
            values = {"path": {}, "query": {"timeout": "60"}, "header": {}}
            for parameter in documented["parameters"]:
                if "example" in parameter:
                    assert not faults(parameter["example"], parameter["schema"])
                    values[parameter["in"]][parameter["name"]] = str(parameter["example"])
            body = documented.get("requestBody", {}).get("content", {}).get(JSON, {}).get("example")
            if name == "queues.done":
                body = {**body, "token": answers["queues.take"]["job"]["token"]}
            url = f"http://{host.admin_address}{path.format(**values['path'])}"
            async with http.request(
                operation.method, url, params=values["query"], headers=values["header"], json=body
            ) as answer:
                answers[name] = await answer.json()
                assert answer.ok, (name, answers[name])
            content = documented["responses"][str(operation.statuses[0])]["content"][JSON]
            assert not faults(content["example"], content["schema"]), name
    assert len(answers) >= 25


def test_every_operation_has_a_description_that_needs_no_manual() -> None:
    for methods in PAGE["paths"].values():
        for operation in methods.values():
            details = operation["description"].partition("\n\n")[0]
            assert len(details.split()) > 4, operation["operationId"]
            assert "](" not in details


def test_every_answer_has_a_shape() -> None:
    loose = [
        one.path for one in OPERATIONS if one.content_type == JSON and one.response_type == Object
    ]
    assert set(loose) <= set(WITHOUT_SHAPE), "an operation declares the type of its response"
    assert len(faults({"lease": 7, "new": 1}, PAGE["components"]["schemas"]["Lease"])) == 2
