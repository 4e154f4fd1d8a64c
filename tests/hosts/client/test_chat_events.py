"""The events of a chat through a client and over HTTP."""

import aiohttp
import pytest

import quorate
from quorate import ai
from tests.hosts.ai.models import PARROT, pay
from tests.hosts.client.cluster_support import PATIENT, TOKEN, hosts, ports, scenario

pytestmark = pytest.mark.processes


class Shop(ai.Chat):
    model = PARROT
    tools = (pay,)
    ask_first = ("pay",)


@scenario
async def test_a_client_reads_events_and_edits_a_call():
    async with (
        hosts(admin_tokens={"application": TOKEN}) as cluster,
        quorate.connect(ports(cluster), token=TOKEN, **PATIENT) as client,
    ):
        cluster.hosts["a"].agents.register(Shop)
        chat = client.agents.get(Shop, "shop")
        run = await client.runs.start(chat.say('call pay {"cents": 9}'))
        first = ai.events_of(run)
        assert [(await anext(first)).kind for _ in "12"] == ["tool_call", "approval_request"]
        [ask] = await chat.approvals()
        await chat.approve(ask.call_id, args={"cents": 1})
        rest = [one async for one in ai.events_of(client.runs.get(run.id), after=first.cursor)]
        assert [one.kind for one in rest[:3]] == ["approval_decision", "tool_result", "text"]
        assert rest[-1].reply.output == "got receipt-1"

        url = f"http://{cluster.hosts['a'].admin_address}/v1/runs/{run.id}/pieces"
        async with aiohttp.ClientSession(headers={"Authorization": f"Bearer {TOKEN}"}) as http:
            assert "receipt-1" in await (await http.get(url, params={"channel": "events"})).text()
            assert (await http.get(url, params={"channel": "other"})).status == 400

        stopped = await client.runs.start(chat.say('call pay {"cents": 9}'))
        await stopped.cancel()
        *_, end = [one async for one in ai.events_of(client.runs.get(stopped.id))]
        assert isinstance(end.error, quorate.Cancelled)
