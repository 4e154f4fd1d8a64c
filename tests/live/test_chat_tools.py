"""A chat's tools, with an MCP server in this process and with a provider's real client."""

import pytest

import quorate
from tests.live.support import MODEL, host_and_provider
from tests.scenarios import run_real

pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("chat")]


@pytest.mark.parametrize("as_capability", [False, True])
@pytest.mark.runner(run=run_real)
async def test_a_tool_of_an_mcp_server_waits_for_approval(as_capability, tmp_path):
    from mcp.server.mcpserver import MCPServer
    from pydantic_ai.capabilities import MCP
    from pydantic_ai.mcp import MCPToolset

    from quorate.ai import Chat

    server, paid = MCPServer("bank"), []

    @server.tool()
    async def pay(cents: int) -> str:
        paid.append(cents)
        return "receipt"

    bank = MCPToolset(server, id="bank")

    class Shop(Chat):
        kind = "Shop"
        model = "test"
        tools = (MCP(local=bank, id="mcp", tool_prefix="x") if as_capability else bank,)
        ask_first = ("pay",)

    async with quorate.Host.open(tmp_path / "a", timeout_s=60) as host:
        chat = host.agents.get(Shop, "shop")
        answer = chat.say("Pay, please.")
        assert (await anext(answer), paid) == ("", [])
        (call,) = await chat.approvals()
        await chat.approve(call.call_id)
        assert "receipt" in (await answer).output
        assert paid == [0]


@pytest.mark.runner(run=run_real)
async def test_the_provider_gets_a_valid_history_after_a_failed_answer(tmp_path, monkeypatch):
    from quorate.ai import Chat
    from tests.hosts.ai.models import pay

    class Shop(Chat):
        kind = "Shop"
        model = MODEL
        tools = (pay,)

    async with host_and_provider(tmp_path, monkeypatch) as (host, provider):
        chat = host.agents.get(Shop, "shop")
        provider.then("Paying.", tool=("pay", {"cents": 5}))
        for _ in range(3):  # with `retry=1`, the client keeps its own two retries
            provider.then(status=529)
        await chat.configure(retry=1)
        with pytest.raises(quorate.AgentError, match="529"):
            await chat.say("Pay, please.")
        await chat.say("Is it paid?")
        messages = provider.requests[-1].body["messages"]
        assert [one["role"] for one in messages] == ["user", "assistant"] * 2 + ["user"]
        result, question = messages[2]["content"] + messages[4]["content"]
        assert result["tool_use_id"] == messages[1]["content"][-1]["id"]
        assert "receipt-5" in str(result["content"]) and question["text"] == "Is it paid?"
