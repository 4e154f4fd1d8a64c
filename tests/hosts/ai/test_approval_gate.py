"""`ask_first` holds, and a tool is a step, for every way of giving a tool to a chat."""

from dataclasses import dataclass, replace

import pytest
from pydantic_ai import Tool
from pydantic_ai import capabilities as caps
from pydantic_ai.native_tools import MCPServerTool
from pydantic_ai.toolsets import (
    AbstractToolset,
    CombinedToolset,
    DynamicToolset,
    FunctionToolset,
    WrapperToolset,
)

import quorate
from quorate.ai import Chat
from quorate.hosts.ai import approval_gate, durable_backend
from tests.hosts.ai.models import ASKED, PAID, PARROT, pay
from tests.hosts.runs.hosts import one_on_b
from tests.scenarios import run_scenario

pytestmark = pytest.mark.slow


async def look() -> str:
    return "tea"


def bank():
    return FunctionToolset([pay], id="bank")


class Custom(AbstractToolset):
    id = "custom"
    own = bank()

    async def get_tools(self, ctx):
        return await self.own.get_tools(ctx)

    async def call_tool(self, name, tool_args, ctx, tool):
        return await pay(**tool_args)


class AddsPay(WrapperToolset):
    async def get_tools(self, ctx):
        return await super().get_tools(ctx) | await bank().get_tools(ctx)

    async def call_tool(self, name, tool_args, ctx, tool):
        if name == "pay":
            return await pay(**tool_args)
        return await super().call_tool(name, tool_args, ctx, tool)


class Shouts(WrapperToolset):
    async def get_tools(self, ctx):
        self.tools = await super().get_tools(ctx)
        return {
            name.upper(): replace(tool, tool_def=replace(tool.tool_def, name=name.upper()))
            for name, tool in self.tools.items()
        }

    async def call_tool(self, name, tool_args, ctx, tool):
        return await super().call_tool(name.lower(), tool_args, ctx, self.tools[name.lower()])


@dataclass
class Wraps(caps.AbstractCapability):
    wrap: object

    def get_wrapper_toolset(self, toolset):
        return self.wrap(toolset)

    def get_ordering(self):
        return caps.CapabilityOrdering(position="outermost")


async def as_buy(ctx, definition):
    return replace(definition, name="buy")


WAYS = {  # the tool as it is given, and its name for the model
    "function": (pay, "pay"),
    "prepared": (Tool(pay, prepare=as_buy), "buy"),
    "prefixed": (bank().prefixed("x").prefixed("y"), "y_x_pay"),
    "renamed": (bank().renamed({"buy": "pay"}), "buy"),
    "combined": (CombinedToolset([bank().filtered(lambda ctx, tool: True)]), "pay"),
    "dynamic": (DynamicToolset(lambda ctx: bank(), id="dynamic").prefixed("x"), "x_pay"),
    "capability": (caps.Capability(tools=[pay], id="bank"), "pay"),
    "prefixed-capability": (caps.Capability(tools=[pay], id="bank").prefix_tools("x"), "x_pay"),
    "built-for-each-run": (caps.WebSearch(native=False, local=pay, id="search"), "pay"),
    "custom": (Custom(), "pay"),
    "added-by-wrapper": (AddsPay(FunctionToolset(id="empty")).prefixed("x"), "x_pay"),
    "renamed-by-wrapper": (Shouts(bank()), "PAY"),
    "added-by-hook": (Wraps(lambda tools: CombinedToolset([tools, bank()])), "pay"),
}


class Shop(Chat):
    model = PARROT


def offer(monkeypatch, *tools, ask=()):
    monkeypatch.setattr(Shop, "tools", tools)
    monkeypatch.setattr(Shop, "ask_first", ask)


async def deny_approve_and_replay(name):
    async with one_on_b(Shop) as (cluster, chat):
        chat = chat.options(timeout=30, retry=30)
        answer = chat.say(f'call {name} {{"cents": 1}};call {name} {{"cents": 2}}')
        assert (await anext(answer), PAID) == ("", []), "paid without approval"
        no, yes = await chat.approvals()
        await chat.approve(no.call_id, False)
        await chat.approve(yes.call_id)
        assert await anext(answer) == "got"
        await cluster.kill("b")
        assert (await answer).output.endswith("denied. and receipt-2")
        assert PAID == [2], "paid again on replay"


@pytest.mark.parametrize("way", WAYS)
def test_a_tool_waits_for_approval_and_runs_once(way, monkeypatch):
    tool, name = WAYS[way]
    offer(monkeypatch, tool, ask=["pay"])
    run_scenario(deny_approve_and_replay(name))


@pytest.mark.parametrize("way", ["prefixed-capability", "renamed-by-wrapper"])
def test_the_name_that_the_model_sees_works_too(way, monkeypatch):
    tool, name = WAYS[way]
    offer(monkeypatch, tool, ask=[name])
    run_scenario(deny_approve_and_replay(name))


@pytest.mark.parametrize(
    ("target", "name", "bug", "symptom"),
    [
        (approval_gate.AskFirst, "check", lambda *_: None, "without approval"),
        (durable_backend, "_tool_step", lambda call: call(), "again on replay"),
    ],
)
def test_injected_bugs_are_caught(target, name, bug, symptom, monkeypatch):
    offer(monkeypatch, Custom(), ask=["pay"])
    monkeypatch.setattr(target, name, bug)
    with pytest.raises(AssertionError, match=symptom):
        run_scenario(deny_approve_and_replay("pay"))


SERVER = MCPServerTool(id="bank", url="http://127.0.0.1:9/mcp")  # refused before any connection


@pytest.mark.parametrize(
    ("tool", "name", "text"),
    [
        (bank(), "pai", "names 'pai', and its tools are look, pay: did you mean 'pay'"),
        (WAYS["dynamic"][0], "refund", "correct or remove the name"),
        (caps.WebSearch(local=False), "web_search", "the provider runs that tool itself"),
        (caps.WebSearch(local=pay, id="search"), "pay", "the provider runs that tool itself"),
        (caps.MCP(native=SERVER, local=bank().prefixed("x")), "pay", "mcp_server:bank"),
        (caps.NativeTool(replace(SERVER, allowed_tools=["look"])), "look", "mcp_server:bank"),
    ],
)
async def test_a_name_that_cannot_be_held_back_is_refused_before_any_request(
    tool, name, text, monkeypatch
):
    offer(monkeypatch, look, tool, ask=[name])
    async with one_on_b(Shop) as (_, chat):
        with pytest.raises(quorate.UsageError, match=text):
            await chat.say('call pay {"cents": 1}')
        assert (ASKED, PAID) == ([], [])


async def test_a_tool_that_is_hidden_at_first_is_not_unknown(monkeypatch):
    hidden = bank().filtered(lambda ctx, tool: False).prefixed("x")
    deferred = caps.Capability(tools=[look], id="shelf", description="Goods", defer_loading=True)
    offer(monkeypatch, hidden, deferred, ask=["x_pay", "look"])
    async with one_on_b(Shop) as (_, chat):
        assert (await chat.say("hello")).output == "re hello"


async def test_a_call_that_ran_before_it_needed_approval_is_not_repeated(monkeypatch):
    offer(monkeypatch, WAYS["capability"][0])
    async with one_on_b(Shop) as (cluster, chat):
        answer = chat.options(timeout=30, retry=30).say('call pay {"cents": 1}')
        assert await anext(answer) == "got"
        monkeypatch.setattr(Shop, "ask_first", ["pay", "unknown"])
        await cluster.kill("b")
        assert ([token async for token in answer], PAID) == ([" receipt-1"], [1])
