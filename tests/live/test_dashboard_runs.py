"""Runs, charts and events on the dashboard. With QUORATE_SHOTS=FOLDER, it saves screenshots."""

import asyncio
import os
from contextlib import suppress

import pytest

from tests.browser import chromium, window
from tests.hosts.node.operate.failures import Stuck, line_of, start_stuck
from tests.hosts.runs.orders import CALLS, Orders
from tests.hosts.runs.stopped_runs import Till, suspend
from tests.live.dashboard_shop import AGAIN, ODD, TOKENS, shop
from tests.live.support import PHONE, Reader

pytestmark = pytest.mark.processes

STACK = (
    "agent 'till:1', pay blocked the event loop for 1.20 s (till.py:7 in Till.pay < a.py:1 in f)"
)
FROZEN = "something blocked the event loop for 0.18 s (<frozen os>:None in walk < my app.py:1 in g)"
TRACEBACK = 'the export failed\nTraceback (most recent call last):\n  File "<b>x.py", line 1, in f'


async def start_orders(cluster):
    a = cluster.hosts["a"]
    CALLS.clear()
    for host in cluster.hosts.values():
        host.agents.register(Orders)
        await host.agents.ready(120)
    eu = await a.agents.start(Orders, "orders:eu", hints={"host": "b"}, retry=AGAIN)
    us = await a.agents.start(Orders, "orders:us", hints={"host": "c"}, retry=AGAIN)
    calls = {
        "large": us.place("tea " * 9000, mode="large"),
        ODD: eu.place({"sku": "<b>tea</b>", "count": 2}, failures=2, mode="fail"),
        "approval": eu.place("jam", approve=86_400),
        "backoff": us.place("rice", failures=99, delay=3600),
        "shipping": us.place("salt", failures=1, mode="hang"),
    }
    runs = [await a.runs.start(call, request_id=id_, retry=AGAIN) for id_, call in calls.items()]
    for run in runs[:2]:
        with suppress(KeyError):
            await run


async def refreshed(page, path):
    """Wait until an answer that was requested after now has been drawn."""
    for _ in range(2):
        await page.wait_for_event("requestfinished", lambda request: path in request.url)


async def the_list(reader, cluster, expect):
    page, ids = reader.page, reader.page.locator("#runs a")
    await reader.presses("nav a", "Runs")
    await expect(ids).to_have_count(5)
    await reader.sees("#counts", "1 done1 failed")
    await reader.sees("#runs", "KeyError: '<img src=x>'")
    await reader.looks("runs")
    await reader.presses("#counts button", "failed")
    await expect(ids).to_have_text([ODD])
    await page.keyboard.press("Enter")  # the button still has the focus
    await page.focus("#agent")
    await page.keyboard.type("orders:eu")
    await expect(ids).to_have_count(2)
    assert await page.evaluate("document.activeElement.value") == "orders:eu"
    await page.select_option("#period", "between…")
    await page.fill("#to", "2001-01-01T00:00")
    await page.reload()
    await reader.sees("#runs", "No run matches")
    await expect(page.locator("#to")).to_have_value("2001-01-01T00:00")
    assert page.url.endswith("Z")
    await reader.sees("#counts", "0 failed")
    await reader.looks("runs-filtered")
    await page.select_option("#period", "last hour")
    await page.fill("#agent", "")
    await expect(ids).to_have_count(5)


async def single_runs(reader, cluster, expect):
    page = reader.page
    await reader.presses("#runs a", ODD)
    await reader.sees("#arguments", '"sku":"<b>tea</b>"')
    await reader.sees("#traceback pre", "in ship")
    await expect(page.locator("#steps > li")).to_contain_text(
        ["reserve", "3 attempts", "sleep", "KeyError: '<img src=x>'", "undo reserve"]
    )
    await reader.sees("#steps > li:first-child .badge", "undone")
    assert "min(0%" in await page.locator("#steps .track i").first.get_attribute("style")
    await expect(page.locator("#retry")).to_be_disabled()
    await reader.presses("#steps summary", "Failed attempts")
    await reader.looks("run-failed")
    await reader.presses("#traceback .fold > summary", "Traceback")
    await refreshed(page, "/timeline")
    await expect(page.locator("#one details[open] summary")).to_have_text(["Failed attempts"])
    assert await page.evaluate("document.activeElement.textContent") == "Traceback"
    for id_, text in (
        ("approval", "Times out in"),
        ("backoff", "Attempt 2 in"),
        ("shipping", "shiprunning"),
        ("large", "(truncated)"),
    ):
        await reader.presses("#runs a", id_)
        await reader.sees("#steps", text)
        await reader.looks(f"run-{id_}")
    assert not await page.locator("#view img").count()


async def awkward_runs(reader, cluster, expect):
    page, a = reader.page, cluster.hosts["a"]
    agent = a.agents.get(Orders, "orders:eu")
    await a.runs.start(agent.place("a\u202eb"), delay=86_400, request_id="r[1]", retry=AGAIN)
    await a.runs.start(agent.place("tea", mode="verbose"), request_id="verbose", retry=AGAIN)
    await reader.presses("nav a", "Runs")
    await reader.presses("#runs a", "verbose")
    await reader.sees("#about summary", "More of the message")
    await reader.looks("run-verbose")
    await page.fill("#pattern", " r[1] ")
    await expect(page.locator("#runs a")).to_have_text(["r[1]"])
    await reader.sees("#counts", "ignore the ID filter")
    await reader.presses("#runs a", "r[1]")
    await reader.sees("#one", "begins in")
    await reader.sees("#arguments", "a\\u202eb")
    minute = await page.evaluate(
        "at => new Date(at).toLocaleString('sv').slice(0, 16).replace(' ', 'T')",
        1000 * a.runs.get("r[1]").describe()["started"],
    )
    await page.select_option("#period", "between…")
    await page.fill("#to", "2001-01-01T00:00")
    await reader.sees("#runs", "No run matches")
    await page.fill("#to", minute)
    await expect(page.locator("#runs a")).to_have_text(["r[1]"])
    await reader.looks("run-delayed")


async def long_lists(reader, cluster, expect):
    page, a = reader.page, cluster.hosts["a"]
    agent = a.agents.get(Orders, "orders:eu")
    await (await a.runs.start(agent.many(105), request_id="export", retry=AGAIN))
    await reader.presses("#runs a", "export")
    await reader.sees("#timeline h3", "6 to 105 of 105")
    await reader.presses("#earlier", "")
    await reader.sees("#steps li:first-child", "page 0")
    await reader.presses("#one a", "Close")
    for number in range(50):
        await a.runs.start(agent.many(0), request_id=f"small-{number}", retry=AGAIN)
    await reader.sees("#counts", "52 done")
    await expect(page.locator("#runs a", has_text="small-")).to_have_count(50)
    await reader.presses("button", "Next page")
    await expect(page.locator("#runs a")).to_have_count(6)
    await expect(page.locator("#runs a").first).to_be_in_viewport()


async def parents_and_children(reader, cluster, expect):
    page, a = reader.page, cluster.hosts["a"]
    call = a.agents.get(Orders, "orders:eu").bundle(2)
    run = await a.runs.start(call, request_id="bundle", retry=AGAIN)
    await run
    children = [one for entry in (await run.timeline())["entries"] for one in entry["children"]]
    await page.evaluate("narrow({ run: 'bundle' })")
    await expect(page.locator("#steps .child a")).to_have_text(children)
    await expect(page.locator("#parent")).to_have_count(0)
    await reader.looks("run-parent")
    await reader.presses("#steps .child a", children[1])
    await expect(page.locator("#one h2")).to_have_text(children[1])
    await reader.presses("#parent a", "bundle")
    await expect(page.locator("#one h2")).to_have_text("bundle")


async def charts_and_events(reader, cluster, expect):
    page, log = reader.page, cluster.hosts["a"].runtime.host_log
    log.tell("test.stack", STACK)
    log.tell("test.frozen", FROZEN)
    log.tell("test.traceback", TRACEBACK, "warning")
    await reader.presses("nav a", "Cluster")
    await reader.sees("#charts figure:has(b:text-is('Runs'))", "peak")
    await reader.looks("charts")
    await page.locator(".plot").first.press("Home")
    await reader.sees("#charts figure", "\N{EN DASH} strong")
    await reader.presses("nav a", "Events")
    await page.fill("#text", "export")
    await expect(page.locator(".events pre")).to_be_hidden()
    await reader.presses(".events summary", "Stack trace")
    log.tell("test.later", "the export is repeated")
    await reader.sees(".events li:first-child", "is repeated")
    await expect(page.locator(".events pre")).to_be_visible()
    assert await page.evaluate("document.activeElement.tagName") == "SUMMARY"
    await page.fill("#text", "")
    await expect(page.locator(".events pre", has_text="a.py:1 in f")).to_be_hidden()
    await reader.sees(".events summary", "till.py:7 in Till.pay")
    await reader.sees(".events summary", "<frozen os>:None in walk")
    await reader.looks("events-folded")


@pytest.mark.runner(run=asyncio.run)
async def test_the_dashboard_shows_runs_charts_and_events(tmp_path):
    from playwright.async_api import expect

    program = chromium()
    async with window(program) as tabs, shop(tmp_path) as cluster:
        await start_orders(cluster)
        reader = Reader(await tabs.new_page())
        await reader.page.set_viewport_size(PHONE)
        await reader.page.goto(f"http://{cluster.hosts['a'].admin_address}/")
        await reader.signs_in(TOKENS["read"])
        slow = [long_lists] if os.environ.get("QUORATE_SOAK") == "1" else []
        runs = the_list, single_runs, *slow, awkward_runs, parents_and_children
        for scene in (*runs, charts_and_events):
            await scene(reader, cluster, expect)


@pytest.mark.runner(run=asyncio.run)
async def test_the_list_leads_to_the_cause_of_three_stuck_runs(tmp_path):
    async with window(chromium()) as tabs, shop(tmp_path) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Stuck)
            await host.agents.ready(120)
        a = cluster.hosts["a"]
        agent = await start_stuck(a)
        await a.runs.start(agent.parent(), request_id="parent", retry=AGAIN)
        reader = Reader(await tabs.new_page())
        await reader.page.set_viewport_size(PHONE)
        await reader.page.goto(f"http://{a.admin_address}/")
        await reader.signs_in(TOKENS["read"])
        await reader.sees("#view", "Failed runs1")
        await reader.looks("failures")
        await reader.presses("nav a", "Runs")
        for text in ("charge", "attempts", "ConnectionError: the bank is down"):
            await reader.sees("[id='row failing']", text)
        await reader.sees("[id='row hanging']", line_of("hanging"))
        await reader.sees("[id='row misspelt']", "receive approved")
        for id_, cause in (
            ("failing", "the bank is down"),
            ("hanging", "Waits at" + line_of("hanging")),
            ("parent", "Cancelled children"),
            ("misspelt", "Not receivedaproved"),
        ):
            await reader.presses(f"[id='row {id_}'] a", id_)
            await reader.sees("#one", cause)
        await reader.looks("run-stuck")


@pytest.mark.runner(run=asyncio.run)
async def test_an_operator_undoes_one_run_and_resumes_another(tmp_path):
    async with window(chromium()) as tabs, shop(tmp_path) as cluster:
        a = cluster.hosts["a"]
        a.agents.register(Till)
        till = await a.agents.start(Till, "till", hints={"host": "a"}, retry=AGAIN)
        await a.runs.start(till.typo(), request_id="typo", retry=AGAIN)
        await suspend(a, await a.runs.start(till.random_price(), request_id="price", retry=AGAIN))
        reader = Reader(await tabs.new_page())
        await reader.page.goto(f"http://{a.admin_address}/")
        await reader.signs_in(TOKENS["operate"])
        await reader.presses("nav a", "Runs")
        await reader.sees("[id='row typo']", "undo waits")
        await reader.presses("[id='row typo'] a", "typo")
        await reader.presses("#undo", "Undo")
        await reader.sees("#steps > li:first-child .badge", "undone")
        await reader.presses("[id='row price'] a", "price")
        await reader.presses("#resume", "Resume")
        await reader.sees("#about", "paid")
