"""The page of the chat example says what happened, with several tabs and a bad connection."""

import asyncio
import os
import runpy
from pathlib import Path

import pytest

import quorate
from quorate.core.wire.port_allocator import free_addresses
from tests.browser import chromium, window
from tests.live.examples_support import EXAMPLES, running, wait_for
from tests.live.support import MODEL

pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("chat")]

REFUND = 'refund {"cents":250}'


async def ask(tab, text):
    await tab.fill("input", text)
    await tab.press("input", "Enter")


async def look(tab, scene):
    if folder := os.environ.get("QUORATE_SHOTS"):
        await tab.screenshot(path=Path(folder, f"chat-{scene}.png"))


async def decisions_are_shown(one, two, expect):
    await ask(one, "Refund?")
    await one.click("text=Approve")
    for tab in (one, two):
        await expect(tab.locator("#said .decision")).to_have_text([f"✓ Approved: {REFUND}"])
        await expect(tab.locator("#said p").last).to_contain_text("Billing refunded 250 cents.")

    await ask(one, "Again?")
    late = asyncio.Queue()
    await two.route("**/chats/", lambda route: late.put_nowait(route), times=1)
    await two.click("#approvals >> text=Approve")
    await one.click("text=Deny")
    await expect(one.locator("#said .decision").nth(1)).to_have_text(f"✕ Denied: {REFUND}")
    await (await late.get()).continue_()
    await expect(two.locator("#said .denied")).to_contain_text("your decision had no effect")
    await expect(two.locator("#said p").last).to_contain_text("Billing made no refund.")
    await look(two, "decisions")


async def regenerating_asks_first(tab, provider, expect):
    questions = []

    async def answer(dialog):
        questions.append(dialog.message)
        await (dialog.accept() if len(questions) > 1 else dialog.dismiss())

    tab.on("dialog", answer)
    provider.requests.clear()
    provider.then("New.").then("Newer.")
    for _ in range(2):
        await expect(tab.locator("#said .user")).to_have_count(2)
        await tab.get_by_text("Regenerate").first.click()
    await expect(tab.locator("main p")).to_have_text(["Refund?", "New."])
    await tab.get_by_text("Regenerate").dblclick(delay=100)
    await expect(tab.locator("main p")).to_have_text(["Refund?", "Newer."])
    assert questions == ["Regenerate this answer? This deletes 1 later question."] * 2
    assert len(provider.requests) == 2


async def failures_are_shown_until_they_are_over(one, two, provider, expect):
    provider.then(status=529)
    provider.then("Slow answer.", hold_after=1, break_after=1).then(status=401)
    await ask(one, "Busy?")
    await expect(two.locator("#retries")).to_contain_text("is being retried")
    await expect(two.locator("#pending .assistant")).to_have_text("Slow")
    await look(two, "retries")
    provider.release()
    await expect(two.locator("#problem")).to_contain_text("The answer failed")
    await expect(two.locator("#retries")).to_be_empty()

    await one.context.set_offline(True)
    await ask(one, "Offline?")
    await expect(one.locator("#problem")).to_contain_text("Connection lost")
    await expect(one.locator("#unsent")).to_have_text("Offline?Not sent yet")
    await look(one, "offline")
    await expect(two.locator("#problem")).to_contain_text("The answer failed")
    provider.then("Back.")
    await one.context.set_offline(False)
    for tab in (one, two):
        await expect(tab.locator("main p").last).to_have_text("Back.")
        await expect(tab.get_by_text("Offline?")).to_have_count(1)
        await expect(tab.locator("#problem")).to_be_empty()


async def a_long_answer_is_scrolled_and_stopped(one, provider, expect):
    provider.pause_s = 0.02
    provider.then("line\n" * 40 + "more " * 20, hold_after=55)
    await ask(one, "Long?")
    await expect(one.locator("#pending .assistant")).to_contain_text("line line")
    await one.evaluate("document.querySelector('main').scrollTop = 0")
    await expect(one.locator("#pending .assistant")).to_contain_text("more " * 14)
    assert await one.evaluate("document.querySelector('main').scrollTop") == 0

    for _ in range(6):  # with one stream each, they would use all of the browser's connections
        tab = await one.context.new_page()
        await tab.goto(one.url)
        await expect(tab.locator("#stop")).to_be_visible()
    await tab.click("#stop")
    await expect(one.locator("#said p").last).to_contain_text("[The answer was stopped.]")


@pytest.mark.runner(run=asyncio.run)
async def test_the_example_shows_decisions_retries_and_unsent_questions(tmp_path):
    from playwright.async_api import expect

    peer, address = free_addresses(2)
    words = (EXAMPLES / "chat" / "app.py", "a", f"a={peer}", MODEL, address.rpartition(":")[2])
    scripts = [runpy.run_path(str(EXAMPLES / "chat" / "run.py"))["script_refund"]]
    provider = quorate.ai.StandIn(
        on_request=lambda request: [script(provider, request.body) for script in scripts]
    )

    def listening():
        return any("http://" in log.read_text() for log in tmp_path.glob("log-*"))

    async with provider, window(chromium()) as tabs:
        with running(tmp_path, *words, **provider.environment):
            await asyncio.to_thread(wait_for, listening, "the server")
            one, two = await tabs.new_page(), await tabs.browser.new_page()
            for tab in (one, two):
                await tab.goto(f"http://{address}/")
            await decisions_are_shown(one, two, expect)
            scripts.clear()
            await regenerating_asks_first(one, provider, expect)
            await failures_are_shown_until_they_are_over(one, two, provider, expect)
            await a_long_answer_is_scrolled_and_stopped(one, provider, expect)
