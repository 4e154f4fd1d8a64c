"""The dashboard in a real browser. With QUORATE_SHOTS=FOLDER, each scene saves screenshots."""

import asyncio

import pytest

from quorate.chaos.live.cluster.links import Condition
from tests.browser import chromium, window
from tests.hosts.client.cluster_support import until
from tests.live.dashboard_shop import AGAIN, ODD, TOKENS, shop
from tests.live.support import PHONE, Reader

pytestmark = pytest.mark.processes


async def all_is_well(reader, cluster):
    await reader.signs_in("not the tökén €")
    await reader.sees("#health", "That token was refused")
    await reader.looks("token")
    await reader.signs_in(TOKENS["read"])
    await reader.sees("#host-a button:disabled", "Drain")
    await reader.presses("button", "Sign out")
    await reader.signs_in(TOKENS["operate"])
    await reader.sees("h1", "The cluster is healthy")
    await reader.sees("#view", "0/s")
    await reader.looks("well")
    await reader.presses("nav a", "Topics")
    await reader.sees("#topics", "7 d")
    await reader.looks("topics")
    await reader.presses("nav a", "Queues")
    await reader.presses("#queues a", "labels")
    await reader.sees("#jobs", '{"to":"Ann"}out of paper')
    await reader.looks("queues")
    counts = cluster.hosts["a"].statistics
    await reader.orders("#jobs", "Retry", lambda: counts()["agents"]["queues"]["labels"]["depth"])
    await reader.sees("#jobs", "waiting")
    [job] = await cluster.hosts["a"].queue("labels").list()
    await job.cancel(retry=AGAIN)  # without a worker, it would become a health problem


async def an_agent_is_moved_and_stopped(reader, cluster):
    agents, page = cluster.hosts["a"].agents, reader.page
    await reader.presses("nav a", "Agents")
    await reader.sees("#mailboxes", "pay for")
    await reader.sees("#agents", "cart:ann")
    await reader.looks("agents")
    await page.focus("#name")
    await page.keyboard.type("50%")
    await reader.sees("#agents tr:only-child", ODD)
    assert await page.evaluate("document.activeElement.value") == "50%"
    await reader.presses("#agents a", ODD)
    await reader.sees("#log", "started")

    reader.agrees = False
    await reader.orders("#agent", "Stop", lambda: ODD in reader.questions[-1])
    assert "DELETE" not in {request.method for request in reader.requests}
    reader.agrees = True
    to = "b" if agents.look(ODD).host == "c" else "c"
    await reader.orders("#agent", f"Move to {to}", lambda: agents.look(ODD).host == to)
    await reader.sees("#log", f"moved{to}")
    while not await page.locator("#kept", has_text=f"<b>tea</b>{2**60 + 1}").count():
        await reader.presses("button", "Refresh")
        await asyncio.sleep(1)
    await reader.looks("move")
    await reader.orders("#agent", "Stop", lambda: agents.look(ODD) is None)
    await reader.sees("#log", "stopped")


async def a_host_is_drained_and_another_leads(reader, cluster):
    a = cluster.hosts["a"]
    await a.agents.stop("till:1", retry=AGAIN)
    await reader.presses("nav a", "Cluster")
    await reader.orders("#host-c", "Drain", lambda: a.agents.hosts()[2]["draining"])
    await reader.sees("#host-c", "drained")
    await reader.orders("#host-c", "Undrain", lambda: not a.agents.hosts()[2]["draining"])
    for host in "ba":
        await reader.orders(f"#host-{host}", "Make leader", lambda host=host: a.leader == host)


async def links_are_cut_and_heal(reader, cluster):
    await cluster.links.apply({("c", "b"): Condition("stalled")})
    await reader.sees("#health", "Host c does not reach b")
    await reader.sees("#link-c-b", "✕ reverse only")
    await reader.sees("#link-b-c", "✓")
    await reader.looks("one-way")
    await cluster.links.partition(["c"])
    await reader.sees("h1", "host c is down or cut off")
    for host, price in (("a", 4), ("c", 5)):
        await cluster.hosts[host].store("prices", consistency="eventual").put("tea", price)
    await reader.presses("nav a", "Disk")
    await reader.sees("#disk-contents", "Live data")
    await reader.sees("#disk-files", "state")
    await reader.presses("nav a", "Partitions")
    await until(lambda: "c" in cluster.hosts["a"].partition.status().unreachable)
    await reader.sees("#view", "partitioned")
    await reader.looks("partition")
    await cluster.links.heal()
    await reader.sees("h1", "The cluster is healthy")
    await reader.sees("#view", "came back after")
    await reader.looks("healed")
    await reader.presses("nav a", "Stores")
    await reader.sees("#stores", "prices")
    met = [
        one
        async for one in cluster.hosts["a"]
        .store("prices", consistency="eventual")
        .conflicts(follow=False)
    ]
    if met:  # unless b had resolved it before a heard of it
        await reader.presses("#stores tr:has-text('prices') a", "")
        await reader.sees("#conflicts", "tea")
    await reader.looks("stores")


async def a_disk_fills(reader, cluster):
    await reader.presses("nav a", "Cluster")
    cluster.disks["b"].full = True
    await cluster.hosts["a"].kv.put("k", 1, retry=AGAIN)
    await until(lambda: cluster.hosts["b"].status()["storage_full"])
    await reader.sees("h1", "the disk of host b is full")
    await reader.sees("#host-b", "disk full")
    await reader.looks("full-disk")
    cluster.disks["b"].full = False
    await reader.presses("nav a", "Events")
    await reader.sees(".events", "the disk accepts writes again")
    await reader.looks("events")


async def heading_is_whole(reader):
    assert await reader.page.locator("h1").evaluate("h1 => h1.scrollWidth <= h1.clientWidth")


async def the_hosts_die(reader, cluster):
    await reader.presses("nav a", "Cluster")
    await cluster.kill("c")
    await reader.sees("h1", "host c is down or cut off")
    await heading_is_whole(reader)
    await reader.presses("#health summary", "")
    await reader.sees("#health code", "quorate member remove c")
    await reader.looks("dead-host")
    await cluster.kill("b")
    await reader.sees("h1", "There is no quorum")
    await reader.sees("#host-b", "down")
    await reader.sees("#health p", "Host b is down")  # it stays expanded
    await reader.looks("no-quorum-expanded")
    await reader.presses("#health summary", "")
    await heading_is_whole(reader)
    await reader.sees("#local-copy", "may be outdated")
    await reader.looks("no-quorum")
    await cluster.kill("a")
    await reader.sees("#health a", "Open host b")
    await reader.sees("#view.stale", "Raft group")
    await reader.looks("no-answer")


@pytest.mark.runner(run=asyncio.run)
async def test_the_dashboard_shows_faults_and_carries_out_confirmed_actions(tmp_path):
    program = chromium()
    async with window(program) as tabs, shop(tmp_path) as cluster:
        reader = Reader(await tabs.new_page())
        home = f"http://{cluster.hosts['a'].admin_address}/"
        await reader.page.set_viewport_size(PHONE)
        await reader.page.goto(home)
        for scene in (
            all_is_well,
            an_agent_is_moved_and_stopped,
            a_host_is_drained_and_another_leads,
            links_are_cut_and_heal,
            a_disk_fills,
            the_hosts_die,
        ):
            await scene(reader, cluster)
        assert all(request.url.startswith(home) for request in reader.requests)
        orders = [request for request in reader.requests if request.method != "GET"]
        assert len(orders) == len(reader.questions) - 1, "each but the one that was declined"
