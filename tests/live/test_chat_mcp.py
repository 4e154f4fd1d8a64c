"""The tools of an MCP server wait for approval. The server runs in this process."""

import pytest

import quorate
from tests.stories import run_real


@pytest.mark.parametrize("as_capability", [False, True])
def test_a_tool_of_an_mcp_server_waits_for_approval(as_capability, tmp_path):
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

    async def scenario():
        async with quorate.Host.open(tmp_path / "a", timeout_s=60) as host:
            chat = host.agents.get(Shop, "shop")
            answer = chat.say("Pay, please.")
            assert (await anext(answer), paid) == ("", [])
            (call,) = await chat.approvals()
            await chat.approve(call.call_id)
            assert "receipt" in (await answer).output
            assert paid == [0]

    run_real(scenario())
