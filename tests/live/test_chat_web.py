"""`ChatApp` works through a client, and another web process continues what one has started."""

import asyncio

import pytest
from pydantic_ai import ModelHTTPError
from pydantic_ai.models.wrapper import WrapperModel

import quorate
from quorate.ai import Chat, ChatApp
from tests.hosts.ai.browsers import AgUi, Vercel
from tests.live.examples_support import MAX_WAIT_S
from tests.live.support import PATIENT

pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("chat")]


FAILURES = []


async def pay(cents: int) -> str:
    return "paid"


class FailingModel(WrapperModel):
    def request_stream(self, *args, **kwargs):
        if FAILURES:
            raise FAILURES.pop()
        return super().request_stream(*args, **kwargs)


class Shop(Chat):
    model = FailingModel("test")
    tools = (pay,)
    ask_first = ("pay",)


@pytest.mark.parametrize("kind", [Vercel, AgUi])
@pytest.mark.runner(run=asyncio.run)
async def test_two_clients_serve_one_conversation(tmp_path, kind):
    def browser(client):
        def chat_of(request, id_):
            return client.agents.get(Shop, id_)

        return kind(ChatApp(chat_of, protocol=kind.protocol))

    async with (
        asyncio.timeout(MAX_WAIT_S),
        quorate.Host.open(tmp_path / "a", admin="127.0.0.1:0", **PATIENT) as host,
    ):
        host.agents.register(Shop)
        await host.agents.ready(MAX_WAIT_S)
        async with quorate.connect(host.admin_address, timeout=MAX_WAIT_S) as client:
            one = browser(client)
            assert await one.history() == [] and host.agents.look("one") is None
            question = one.message("Pay.")
            asked = await one.post(one.body(question) | {"trigger": "regenerate-message"})
        async with quorate.connect(host.admin_address, timeout=MAX_WAIT_S) as client:
            two = browser(client)
            (id_,) = two.approvals(await two.resume(**{"Last-Event-ID": asked[0][0]}))
            FAILURES[:] = [ModelHTTPError(402, "model")] if kind is Vercel else []
            rest = await two.post(two.body(question, decide=[(id_, {"approved": True})]))
            if kind is Vercel:
                assert two.error(rest)
                rest = await two.post(two.body(question) | {"trigger": "regenerate-message"})
            assert two.text(rest) == '{"pay":"paid"}'
            assert "paid" in str(await two.history()) and await two.resume() is None
            two.id = "stopped"
            assert two.approvals(await two.post(two.body(question)))
            assert (await two.http.delete("/stopped/stream")).status_code == 204
            assert await two.resume() is None
