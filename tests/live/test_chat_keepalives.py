"""Keepalives count as signs of life, although the provider's real client drops them."""

import asyncio
import json
from operator import attrgetter

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer
from pydantic_ai.models.anthropic import AnthropicModel
from pydantic_ai.models.openai import OpenAIChatModel
from pydantic_ai.providers.anthropic import AnthropicProvider
from pydantic_ai.providers.openai import OpenAIProvider

import quorate
from quorate.ai import Chat
from quorate.hosts.ai import stream_timeout

pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("chat")]


class Patient(Chat):
    pass


def chunk(text, reason=None):
    choice = {"index": 0, "delta": {"content": text}, "finish_reason": reason}
    data = {"id": "1", "created": 1, "model": "local", "choices": [choice]}
    return f"data: {json.dumps(data)}\n\n".encode()


@pytest.mark.runner(run=asyncio.run)
@pytest.mark.parametrize("case", ["keepalives", "silence", "injected bug"])
async def test_only_a_stream_without_keepalives_is_abandoned(case, monkeypatch):
    requests = []

    async def respond(request):
        requests.append(await request.read())
        response = web.StreamResponse(headers={"Content-Type": "text/event-stream"})
        await response.prepare(request)
        await response.write(chunk("one "))
        for _ in range(60 if len(requests) == 1 else 0):
            await asyncio.sleep(0.05)  # tidy-ok: the provider's pace
            if case != "silence":
                await response.write(b": keepalive\n\n")
        await response.write(chunk("two", "stop"))
        return response

    monkeypatch.setattr(stream_timeout, "CHECK_S", 0.05)
    monkeypatch.setattr(stream_timeout, "TEXT_SILENCE_MAX_S", 1)
    if case == "injected bug":
        monkeypatch.setattr(stream_timeout, "HTTP_CLIENT_PATHS", ())
    # Only this route counts: a parallel test may still poll the stopped host that had the port.
    app = web.Application()
    app.router.add_post("/v1/chat/completions", respond)
    async with TestServer(app) as server:
        provider = OpenAIProvider(base_url=str(server.make_url("/v1")), api_key="unused")
        monkeypatch.setattr(Patient, "model", OpenAIChatModel("local", provider=provider))
        async with provider.client, quorate.Cluster.local(1, timeout_s=60) as cluster:
            reply = await cluster.hosts["a"].agents.get(Patient, "chat").say("Count")
    assert reply.output == "one two"
    assert len(requests) == (1 if case == "keepalives" else 2)


@pytest.mark.parametrize(
    ("model", "provider"), [(OpenAIChatModel, OpenAIProvider), (AnthropicModel, AnthropicProvider)]
)
def test_a_model_has_its_http_client_under_the_private_name(model, provider):
    client = attrgetter(stream_timeout.HTTP_CLIENT_PATHS[0])(
        model("any", provider=provider(api_key="unused"))
    )
    assert "response" in client.event_hooks
