"""The rules for a chat's errors hold with the providers' real clients and a real MCP server."""

import asyncio

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer
from pydantic_ai import BinaryContent
from pydantic_ai.exceptions import ModelHTTPError, ModelTimeoutError
from pydantic_ai.models.anthropic import AnthropicModel
from pydantic_ai.models.openai import OpenAIChatModel
from pydantic_ai.providers.anthropic import AnthropicProvider
from pydantic_ai.providers.openai import OpenAIProvider

import quorate
from quorate.ai import Chat, StandIn
from quorate.hosts.ai import stream_timeout
from quorate.hosts.ai.public_errors import public_text
from tests.live.support import MODEL, host_and_provider

pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("chat")]


class Helper(Chat):
    pass


@pytest.mark.runner(run=asyncio.run)
async def test_a_client_does_not_multiply_the_attempts_and_is_not_changed(monkeypatch):
    async with StandIn() as server, quorate.Cluster.local(1, timeout_s=60) as cluster:
        provider = AnthropicProvider(base_url=server.url, api_key="unused")
        monkeypatch.setattr(Helper, "model", AnthropicModel("claude-sonnet-5-5", provider=provider))
        chat = cluster.hosts["a"].agents.get(Helper, "chat")
        for retry, client_retries, model_settings, requests in (
            (2, 2, {}, 2),
            (2, 2, {"max_retries": 1}, 4),
            (2, 1, {}, 4),  # the program has chosen its client's retries
            (1, 2, {}, 3),  # it relies on them alone
        ):
            provider.client.max_retries = client_retries
            await chat.configure(retry=retry, model_settings=model_settings)
            server.requests.clear()
            for _ in range(requests):
                server.then(status=529)
            with pytest.raises(ModelHTTPError):
                await chat.say("Hello")
            assert len(server.requests) == requests
            assert provider.client.max_retries == client_retries
        await provider.client.close()


@pytest.mark.runner(run=asyncio.run)
async def test_an_unsupported_file_fails_at_once_and_keepalives_are_no_output(monkeypatch):
    requests = []

    async def respond(request):
        requests.append(await request.text())
        response = web.StreamResponse(headers={"Content-Type": "text/event-stream"})
        await response.prepare(request)
        for _ in range(1200):
            await asyncio.sleep(0.05)  # tidy-ok: the provider's pace
            await response.write(b": keepalive\n\n")
        return response

    monkeypatch.setattr(stream_timeout, "CHECK_S", 0.05)
    monkeypatch.setattr(stream_timeout, "FIRST_OUTPUT_MAX_S", 1)
    app = web.Application()
    app.router.add_post("/v1/chat/completions", respond)
    async with TestServer(app) as server:
        provider = OpenAIProvider(base_url=str(server.make_url("/v1")), api_key="unused")
        monkeypatch.setattr(Helper, "model", OpenAIChatModel("local", provider=provider))
        async with provider.client, quorate.Cluster.local(1, timeout_s=60) as cluster:
            chat = cluster.hosts["a"].agents.get(Helper, "chat")
            with pytest.raises(RuntimeError, match="Unsupported") as raised:
                await chat.say(["Unpack it.", BinaryContent(b"PK", media_type="model/x-unknown")])
            assert public_text(raised.value).endswith("unlikely to help.")
            with pytest.raises(ModelTimeoutError):
                await chat.say("Hello")
    assert ["Unpack" in request for request in requests] == [False]


@pytest.mark.runner(run=asyncio.run)
async def test_a_read_only_tool_of_an_mcp_server_is_repeated_after_a_stop(tmp_path, monkeypatch):
    from mcp.server import MCPServer
    from mcp.types import ToolAnnotations
    from pydantic_ai.mcp import MCPToolset

    server, has_started = MCPServer("handbook"), asyncio.Event()

    @server.tool(annotations=ToolAnnotations(readOnlyHint=True))
    async def search() -> str:
        if not has_started.is_set():
            has_started.set()
            await asyncio.Event().wait()
        return "green"

    monkeypatch.setattr(Helper, "model", MODEL)
    monkeypatch.setattr(Helper, "tools", [MCPToolset(server, id="handbook").prefixed("book")])
    async with host_and_provider(tmp_path, monkeypatch) as (host, provider):
        provider.then(tool=("book_search", {})).then("Green.")
        chat = host.agents.get(Helper, "chat")
        run = await host.runs.start(chat.say("Search"))
        await has_started.wait()
        await run.cancel()
        with pytest.raises(quorate.Cancelled):
            await run
        assert await chat.can_continue(run.id)
        await run.retry()
        assert (await run).output == "Green."
