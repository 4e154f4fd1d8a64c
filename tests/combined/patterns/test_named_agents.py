"""The guide to distributed agents: its patterns, its registry and its test.

Where it has the process of a page, there is a task here.
"""

import asyncio

import pytest

import quorate
from quorate.ai import Chat
from tests.hosts.ai.models import PARROT
from tests.hosts.runs.hosts import pause

pytestmark = pytest.mark.quorate(hosts=3, virtual=True)


class DistributedAgent(Chat):
    model = PARROT


def open_page():
    return asyncio.ensure_future(asyncio.Event().wait())


@pytest.fixture
def nodes(quorate_cluster):
    """The agents of two nodes."""
    hosts = quorate_cluster.hosts
    return hosts["a"].agents, hosts["b"].agents


async def test_pattern_1_simple_named_agent(nodes):
    agents, anywhere = nodes
    await agents.start(DistributedAgent, name="my-chat-agent")
    result = await anywhere.get(DistributedAgent, "my-chat-agent").say("Hello!")
    assert result.output == "re Hello!"
    assert (await agents.whereis("my-chat-agent")).host == "a"
    await agents.stop("my-chat-agent")
    with pytest.raises(quorate.AgentNotFound):
        await anywhere.whereis("my-chat-agent")


async def test_pattern_2_a_page_with_a_linked_agent(nodes):
    agents, _ = nodes
    events, responses = asyncio.Queue(), asyncio.Queue()

    async def chat_live(user_id):
        agent = await agents.start(
            DistributedAgent,
            name=f"chat:user:{user_id}",
            owner=asyncio.current_task(),
            args={"instructions": f"You help user {user_id}"},
        )
        while message := await events.get():
            responses.put_nowait((await agent.say(message)).output)

    page = asyncio.ensure_future(chat_live(7))
    events.put_nowait("Hello!")
    assert await responses.get() == "re Hello!" and agents.look("chat:user:7")
    events.put_nowait(None)
    await page
    await pause(0.1)
    assert not agents.look("chat:user:7")


async def test_pattern_3_session_based_agents(nodes):
    one, other = nodes

    def mount(agents, page):
        return agents.start(
            DistributedAgent, "chat:session:s1", owner=page, on_conflict="use_existing"
        )

    first, second = open_page(), open_page()
    await (await mount(one, first)).say("Hello!")
    reconnected = await mount(other, second)
    first.cancel()
    await pause(0.1)
    assert [message.text for message in await reconnected.history()] == ["Hello!", "re Hello!"]
    second.cancel()
    await pause(0.1)
    assert not other.look("chat:session:s1")


async def test_pattern_4_distributed_cluster(nodes):
    node1, node2 = nodes
    await node1.start(DistributedAgent, name="global-agent")
    tokens = [token async for token in node2.get("global-agent").say("Hello from node 2!")]
    assert "".join(tokens) == "re Hello from node 2!"
    with pytest.raises(quorate.NameTaken):
        await node2.start(DistributedAgent, name="global-agent")


async def test_agents_are_listed_counted_and_stopped_by_pattern(nodes):
    agents, other = nodes
    names = ["chat:user:1", "chat:user:123", "mail:user:123"]
    for name in names:
        await other.start(DistributedAgent, name, meta={"model": "parrot"})
    assert [agent.name for agent in await agents.list()] == names
    assert agents.count() == 3
    found = [(agent.name, agent.meta) for agent in agents.find("user:123")]
    assert found == [(name, {"model": "parrot"}) for name in names[1:]]
    assert (await agents.stop_matching("*user:123*"), agents.count()) == (2, 1)


async def test_agent_dies_when_owner_dies(nodes):
    agents, _ = nodes
    owner = open_page()
    await agents.start(DistributedAgent, name="test-agent", owner=owner)
    assert agents.look("test-agent")
    owner.cancel()
    await pause(0.1)
    assert not agents.look("test-agent")
