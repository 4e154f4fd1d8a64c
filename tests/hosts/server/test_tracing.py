"""Traces in and out over HTTP and from clients, on a real host."""

from contextlib import asynccontextmanager, nullcontext, suppress

import aiohttp
import pytest

import quorate
from tests.hosts.client.cluster_support import PATIENT, until
from tests.hosts.tracing.conftest import nothing_travels, spans, started  # noqa: F401  # fixtures
from tests.hosts.tracing.witness import HEADERS, NOTHING, ORDER, TRACE, Witness, an_order, had
from tests.scenarios import FAST, run_real

pytestmark = pytest.mark.sockets

CALL = "/v1/agents/one/call?timeout=60"


@asynccontextmanager
async def served():
    patient = {"timeout_s": 60, "agent_lease_s": 60}
    async with quorate.Cluster.local(1, admin="127.0.0.1:0", **FAST, **patient) as cluster:
        host = cluster.hosts["a"]
        await host.agents.start(Witness, "one", timeout=60)
        async with aiohttp.ClientSession(f"http://{host.admin_address}") as http:
            yield host, http


def named(answer):
    return {name: answer.headers[name] for name in HEADERS if name in answer.headers}


@pytest.mark.runner(run=run_real)
async def test_each_request_of_a_connection_has_its_own():
    wrong = {"traceparent": "00-0-0-0", "tracestate": "a=1", "X-Correlation-ID": "x" * 129}
    twice = [("traceparent", HEADERS["traceparent"])] * 2

    async with served() as (host, http):
        for sent, wanted in ((HEADERS, HEADERS), ({}, {}), (wrong, {}), (twice, {})):
            async with http.post(CALL, json={"method": "headers"}, headers=sent) as answer:
                assert (await answer.json())["answer"] == named(answer) == wanted
        async with http.post(CALL, json={}, headers=HEADERS) as answer:
            assert (answer.status, named(answer)) == (400, HEADERS)
        events = {**HEADERS, "Accept": "text/event-stream"}
        async with http.post(CALL, json={"method": "pieces"}, headers=events) as answer:
            assert "event: end" in await answer.text() and named(answer) == HEADERS
        assert had("stream") == [("order-7", TRACE, None)]
        async with http.get("/metrics") as answer:
            line = 'quorate_method_seconds_count{class="witness",host="a",method="headers"} 4'
            assert line in await answer.text()
        with an_order():
            await host.agents.get("one").options(timeout=60).block()
        assert had("blocking") == [ORDER], "in a real thread"


@pytest.mark.runner(run=run_real)
async def test_each_call_of_a_client_has_its_own():
    async with served() as (host, _), quorate.connect(host.admin_address, **PATIENT) as client:
        one = client.agents.get(Witness, "one")
        for block in (an_order, nullcontext):
            with block():
                one.tell.note("tell")
                one.options(delivery="exactly_once").tell.note("held")
        for block in (an_order, nullcontext):
            with block():
                await one.options(retry=2).note("ask")
                assert [piece async for piece in one.pieces()] == [1]
                run = await client.runs.start(one.job(0))
            with suppress(ValueError):  # the first one fails
                await run
        await until(lambda: NOTHING in had("held"))
    for place in ("tell", "held", "ask", "stream", "step"):
        assert list(dict.fromkeys(had(place))) == [ORDER, NOTHING], place  # attempts may repeat


def test_a_request_has_a_span(request: pytest.FixtureRequest):
    ended = request.getfixturevalue("spans")

    async def scenario():
        async with served() as (_, http), http.get("/livez") as probe:
            assert probe.ok
            async with http.post(CALL, json={"method": "headers"}, headers=HEADERS) as answer:
                return answer.headers["traceparent"]

    parent = run_real(scenario())
    turn, outer = ended()
    assert outer.name == "POST /v1/agents/{name}/call"
    assert outer.attributes["http.response.status_code"] == 200
    assert turn.parent.span_id == outer.context.span_id
    assert parent == f"00-{TRACE}-{outer.context.span_id:016x}-01"
