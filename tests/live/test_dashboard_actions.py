"""Two operators use the dashboard at once, after a restart. Each has a browser of their own."""

import asyncio
from contextlib import suppress

import pytest

import quorate
from tests.browser import chromium, window
from tests.live.support import PHONE, Reader

pytestmark = pytest.mark.processes

TOKENS = {role: f"the-long-token-for-{role}" for role in ("application", "operate")}


async def refuse(*_):
    raise ValueError("no  stock")


class Clerk(quorate.Agent):
    @quorate.durable
    async def order(self):
        await quorate.step("reserve", asyncio.sleep, 0, undo=refuse, undo_retry=1)
        await quorate.step("ship", refuse, retry=1)

    async def remind_to_pay(self):
        self.me.tell.pay()  # the Raft group stores the tell of a turn

    async def pay(self):
        await refuse()


async def dead_letter(queue, ids):
    for id_ in ids:
        await queue.put(id_, request_id=id_)
        await (await anext(queue.take(ttl=600))).fail("broken", again=False)


async def store_failures(host):
    clerk = await host.agents.start(Clerk, "clerk")
    with suppress(quorate.AgentError):
        await (await host.runs.start(clerk.order(), request_id="order"))
    await clerk.remind_to_pay()
    await dead_letter(host.queue("mail"), "abcdefg")
    topic = host.topic("orders")
    await topic.publish("new", "tea")
    worker = asyncio.create_task(topic.watch(group="billing", after=0, retry=1).work(refuse))
    while not (await topic.dead_letters() and host.agents.dead_letters()):  # noqa: ASYNC110
        await asyncio.sleep(0.1)
    worker.cancel()


async def confirms_after(reader, where, label, meanwhile):
    """Open the confirmation of a button, and accept it only after `meanwhile`."""
    page, opened = reader.page, asyncio.Queue()
    page.remove_listener("dialog", reader._answer)
    page.once("dialog", lambda dialog: opened.put_nowait(dialog))
    click = asyncio.create_task(page.locator(f"{where} button:text-is('{label}')").click())
    dialog = await opened.get()
    await meanwhile()
    await dialog.accept()
    await click
    page.on("dialog", reader._answer)
    return dialog.message


async def failures_are_linked(reader):
    await reader.sees("#failures", "Failed runs1Failed or waiting undos1Dead-lettered jobs7")
    await reader.sees("#failures", "Dead-lettered messages1Dead letters of topics1")
    await reader.looks("stored-failures")
    for target, where, text in (
        ("state=failed", "#runs", "order"),
        ("run=order", "#one", "Retry the undo"),
        ("letters=", "#letters", "pay"),
        ("topic=orders", "#letters", "no stock"),
        ("queue=mail", "#dead", "broken"),
    ):
        await reader.presses("nav a", "Cluster")
        await reader.presses(f"#failures a[href*='{target}']", "")
        await reader.sees(where, text)
        await reader.looks(f"failures-{target.partition('=')[0]}")


async def stale_actions_are_refused(one, two, host):
    mail, row = host.queue("mail"), "#dead [data-key=a]"

    async def retry(where, notice):
        await two.presses(f"{where} button:text-is('Retry')", "")
        await two.sees("#outcome", notice)

    async def fail_more():
        await (await mail.get("a")).cancel()
        await (await mail.get("b")).cancel()
        await dead_letter(mail, "hijkl")

    async def replace_agent():
        await host.agents.stop("clerk")
        await host.agents.start(Clerk, "clerk")

    await two.page.goto(one.page.url)
    await confirms_after(one, row, "Delete", lambda: retry(row, "was requeued"))
    await one.sees("#outcome", "Delete was refused: job 'a' has changed, and is now waiting")
    await one.looks("refused")
    await one.sees("#dead-letters h2", "6")
    assert "6 dead letters" in await confirms_after(one, "#dead-letters", "Delete all", fail_more)
    await one.sees("#outcome", "Deleted 5 of 6 jobs")
    assert [job.id for job in await mail.list()] == [*"hijkl"]

    for reader in (one, two):
        await reader.page.evaluate("location.hash = '#/runs?run=order'")
    await confirms_after(one, "#one", "Retry the undo", lambda: retry("#one", "has ended: failed"))
    await one.sees("#outcome", "was refused: run 'order' has changed")

    await one.page.evaluate("location.hash = '#/agents?agent=clerk'")
    await confirms_after(one, "#agent", "Stop", replace_agent)
    await one.sees("#outcome", "Stop was refused")
    assert host.agents.count() == 1


async def a_topic_can_be_emptied(reader, host):
    await reader.presses("nav a", "Topics")
    await reader.presses("#topics a", "orders")
    for where, label, notice in (
        ("#letters", "Discard", "was discarded"),
        ("#view", "Purge", "Deleted 1 message"),
        ("#topic-groups", "Delete", "The group billing was deleted"),
    ):
        await reader.presses(f"{where} button:text-is('{label}')", "")
        await reader.sees("#outcome", notice)
    info = await host.topic("orders").info()
    assert (info["messages"], info["groups"]) == (0, [])


async def a_dead_letter_and_an_owed_undo_can_be_discarded(reader, host):
    for place, where, notice in (
        ("agents?letters=all", "#letters", "was discarded"),
        ("runs?run=order", "#one", "The run order was deleted"),
    ):
        await reader.page.evaluate(f"location.hash = '#/{place}'")
        await reader.presses(f"{where} button:text-is('Discard')", "")
        await reader.sees("#outcome", notice)
    assert not host.agents.dead_letters() and not await host.runs.list()


async def lists_show_what_is_stored(reader, host):
    page = reader.page
    await host.kv.put("a   b\u202e", "c   d")
    await reader.presses("nav a", "Keys")
    await reader.sees("#keys", "a b")
    assert (await page.locator("#keys td").all_inner_texts())[:2] == ["a   b\\u202e", '"c   d"']
    async with host.election("early").campaign():
        await page.evaluate("location.hash = '#/locks?elections=late'")
        await reader.sees("button", "First page")
        await page.fill("#prefix", "ear")
        await reader.sees("#elections [data-key=early]", "early")


async def tokens_get_their_buttons(one, two):
    for reader, state in ((one, "disabled"), (two, "enabled")):
        for view, label in (("Cluster", "Drain"), ("Disk", "Compact")):
            await reader.presses("nav a", view)
            await reader.sees(f"button:{state}", label)
    await one.presses("button", "Sign out")
    for token in ("a\x01b", "a\x00b", "a" * 20_000):
        await one.signs_in(token)
        await one.sees("#health", "That token was refused")


@pytest.mark.runner(run=asyncio.run)
async def test_actions_do_what_was_confirmed_and_stored_failures_are_shown(tmp_path):
    settings = {"admin": "127.0.0.1:0", "admin_tokens": TOKENS, "timeout_s": 120}
    async with window(chromium()) as tabs, quorate.Cluster(1, tmp_path, settings) as cluster:
        await store_failures(cluster.hosts["a"])
        await cluster.stop_host("a")
        host = await cluster.restart("a")
        host.agents.register(Clerk)
        one, two = Reader(await tabs.new_page()), Reader(await tabs.browser.new_page())
        for reader, token in zip((one, two), TOKENS.values(), strict=True):
            await reader.page.set_viewport_size(PHONE)
            await reader.page.goto(f"http://{host.admin_address}/")
            await reader.signs_in(token)
        await failures_are_linked(one)
        await stale_actions_are_refused(one, two, host)
        await a_topic_can_be_emptied(one, host)
        await a_dead_letter_and_an_owed_undo_can_be_discarded(one, host)
        await lists_show_what_is_stored(one, host)
        await tokens_get_their_buttons(one, two)
