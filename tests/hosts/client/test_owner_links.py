"""A client's session block ends when its linked agent dies."""

import asyncio

import pytest

import quorate
from tests.hosts.client.cluster_support import Shop, connected, scenario, signs

pytestmark = pytest.mark.processes


@scenario
async def test_a_death_ends_the_block() -> None:
    async with connected() as (host, client):
        with pytest.raises(quorate.UsageError, match="link=True needs"):
            await client.agents.start(Shop, "shop", owner=client.session(), link=True)
        async with client.session() as session:
            await client.agents.start(Shop, "shop", owner=session, link=True)
        with pytest.raises(quorate.AgentLost, match="'shop' is lost: sold"):
            async with client.session() as session:
                await client.agents.start(Shop, "shop", owner=session, link=True)
                await host.agents.stop("shop", "sold")
                await signs["never"].wait()


@scenario
async def test_closing_the_client_ends_the_block() -> None:
    async with connected() as (_, client):
        with pytest.raises(quorate.AgentLost):
            async with client.session() as session:
                await client.agents.start(
                    Shop, "shop", owner=session, link=True, on_orphan="continue"
                )
                closing = asyncio.create_task(client.stop())
                await signs["never"].wait()
        await closing
