"""A provider's stream that ends in good order, but before its final event, is tried again."""

import json

import pytest
from aiohttp import web
from pydantic_ai.models.anthropic import AnthropicModel
from pydantic_ai.models.openai import OpenAIChatModel
from pydantic_ai.providers.anthropic import AnthropicProvider
from pydantic_ai.providers.openai import OpenAIProvider

import quorate
from quorate.ai import Chat
from quorate.hosts.ai import stream_errors
from tests.hosts.runs.hosts import standing
from tests.scenarios import run_real

pytestmark = pytest.mark.processes

WORDS = ["Do ", "not ", "pay."]


def openai_events():
    deltas = [*(({"content": word}, None) for word in WORDS), ({}, "stop")]
    for delta, reason in deltas:
        choice = {"index": 0, "delta": delta, "finish_reason": reason}
        yield f"data: {json.dumps({'id': '1', 'created': 1, 'model': 'm', 'choices': [choice]})}"


def anthropic_events():
    usage = {"input_tokens": 5, "output_tokens": 5}
    deltas = [{"index": 0, "delta": {"type": "text_delta", "text": word}} for word in WORDS]
    for kind, data in [
        ("message_start", {"message": {"id": "1", "model": "m", "content": [], "usage": usage}}),
        ("content_block_start", {"index": 0, "content_block": {"type": "text", "text": ""}}),
        *(("content_block_delta", delta) for delta in deltas),
        ("message_delta", {"delta": {"stop_reason": "end_turn"}, "usage": usage}),
        ("message_stop", {}),
    ]:
        yield f"event: {kind}\ndata: {json.dumps({'type': kind, **data})}"


class Reader(Chat):
    pass


async def answer_after(cuts, api, folder, monkeypatch, profile=None):
    """Return the answer of a server whose first streams have only so many events."""
    events = list(openai_events() if api == "openai" else anthropic_events())
    cuts = list(cuts)

    async def respond(_):
        sent = events[: cuts.pop(0)] if cuts else events
        text = "".join(f"{one}\n\n" for one in sent)
        return web.Response(text=text, content_type="text/event-stream")

    app = web.Application()
    app.router.add_post("/{path:.*}", respond)
    server = web.AppRunner(app, shutdown_timeout=0.1)
    await server.setup()
    await web.TCPSite(server, "127.0.0.1", 0).start()
    monkeypatch.setenv("NO_PROXY", "127.0.0.1")
    where = {"base_url": f"http://127.0.0.1:{server.addresses[0][1]}", "api_key": "none"}
    if api == "openai":
        model = OpenAIChatModel("m", provider=OpenAIProvider(**where), profile=profile)
    else:
        model = AnthropicModel("m", provider=AnthropicProvider(**where))
    monkeypatch.setattr(Reader, "model", model)
    try:
        async with model, quorate.Host.open(folder / "a", timeout_s=60) as host:
            chat = host.agents.get(Reader, "chat")
            tokens = [token async for token in chat.say("Shall I pay?")]
            assert "".join(standing(tokens)) == (await chat.history())[-1].text
            return "".join(standing(tokens))
    finally:
        await server.cleanup()


@pytest.mark.parametrize(("api", "cuts"), [("openai", [0, 1]), ("anthropic", [3])])
def test_a_stream_that_was_cut_off_is_tried_again(api, cuts, tmp_path, monkeypatch):
    assert run_real(answer_after(cuts, api, tmp_path, monkeypatch)) == "Do not pay."


def test_a_server_may_be_declared_to_send_no_finish_reason(tmp_path, monkeypatch):
    profile = {"openai_chat_streaming_requires_finish_reason": False}
    assert run_real(answer_after([2], "openai", tmp_path, monkeypatch, profile)) == "Do not "


def test_injected_bug_the_end_of_a_stream_is_not_checked(tmp_path, monkeypatch):
    monkeypatch.setattr(stream_errors, "is_cut_off", lambda *_: False)
    assert run_real(answer_after([1], "openai", tmp_path, monkeypatch)) == "Do "
