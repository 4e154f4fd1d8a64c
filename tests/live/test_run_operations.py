"""Runs of a real host through the command, over HTTP, and on their page."""

import asyncio
import json
import re
import shlex
from contextlib import asynccontextmanager, suppress

import aiohttp
import pytest

import quorate
from quorate.hosts.cli.main import main
from tests.browser import chromium, window

pytestmark = pytest.mark.processes

TOKEN = "a-token-of-some-length"


class Office(quorate.Agent):
    @quorate.durable
    async def report(self, topic, times=1):
        draft = await quorate.step("draft", lambda: topic * times)
        for word in "ab":
            await quorate.step(f"say {word}", quorate.emit, word)
        if not await quorate.receive("approved"):
            raise ValueError("not wanted")
        return draft[:20]


@asynccontextmanager
async def office(folder):
    settings = {"admin": "127.0.0.1:0", "admin_token": TOKEN, "timeout_s": 60, "agent_lease_s": 120}
    async with asyncio.timeout(600), quorate.Host.open(folder / "a", **settings) as host:
        yield host, await host.agents.start(Office, "office")


@pytest.mark.runner(run=asyncio.run)
async def test_the_command_and_the_events(tmp_path, capsys):
    async with office(tmp_path) as (host, _):

        async def typed(line, code=0):
            where = f"--admin {host.admin_address} --token {TOKEN} --timeout 60"
            ended = await asyncio.to_thread(main, shlex.split(f"run {line} {where}"))
            shown = "".join(capsys.readouterr())
            assert ended == code, shown
            return shown

        assert await typed("""start office report '"tea"' 300000 --request-id r/1""") == "r/1\n"
        await typed("send r/1 approved false")
        assert (await typed("watch r/1", 1)).endswith("say b: null\nfailed: not wanted\n")
        assert "more with --after r/1" in await typed("list 'r/*' --status failed --limit 1")
        assert "it has draft, say a" in await typed("retry r/1 drift", 2)
        await typed("retry r/1 'say b'")
        await typed("send r/1 approved true")
        await typed("watch r/1")
        await typed("""start office report '"tea"' --request-id r2""")
        await typed("cancel r2")
        await typed("watch r2", 1)
        await typed("retry r2")
        await typed("send r2 approved true")
        assert (await typed("watch r2")).endswith('done: "tea"\n')
        newest = "list --order newest --agent office --since 1.5 --limit 1"
        first = json.loads(await typed(f"{newest} --json"))
        assert first["runs"][0]["id"] == "r2"
        assert "r/1" in await typed(f"{newest} --after {first['after']}")
        assert "not a cursor" in await typed(f"{newest} --after r2", 2)
        assert re.search(r"done:? +2\n", await typed("count --agent office"))
        assert json.loads(await typed("count --until 1 --json"))["done"] == 0
        assert await typed("pieces r2") == '"a"\n"b"\n'
        assert json.loads(await typed("get r2 --json"))["answer"] == "tea"
        assert "no run 'r3'" in await typed("watch r3", 1)
        assert "not a callable agent method" in await typed("start office options", 2)
        await typed("schedule daily office report 1 --every '0 7 * * *' --tz Asia/Tokyo")
        assert "T22:00:00Z" in await typed("schedules")
        assert "cron expression" in await typed("schedule x office report --every often", 2)
        await typed("forget daily")
        assert await typed("schedules") == "no schedules\n"

        api, known = f"http://{host.admin_address}/v1/", {"Authorization": f"Bearer {TOKEN}"}
        async with aiohttp.ClientSession(api, headers=known) as http:

            async def events(path, last, method="GET", body=None):
                headers = {"Last-Event-ID": last, "Accept": "text/event-stream"}
                headers |= {"Idempotency-Key": "r2", "Request-Timeout": "60"}
                async with http.request(method, path, json=body, headers=headers) as answer:
                    return re.findall(r"id: (\d+)\n.*\ndata: (.*)", await answer.text())

            steps = await events("runs/r2/watch", "0")
            assert len(steps) == 3 and await events("runs/r2/watch", steps[0][0]) == steps[1:]
            assert await events("runs/r2/pieces", "1") == [("2", '"b"')]
            call = {"method": "report", "args": ["tea"]}
            assert await events("agents/office/call", "1", "POST", call) == [("2", '"b"')]


@pytest.mark.runner(run=asyncio.run)
async def test_the_runs_page_lists_cancels_and_retries_runs(tmp_path):
    from playwright.async_api import expect

    program, odd = chromium(), "<i>report</i>/50% #1"
    async with office(tmp_path) as (host, agent), window(program) as tabs:
        await host.runs.schedule("weekly", agent.report("tea"), every=7 * 86_400)
        for id_, wanted in (("coffee", False), ("cocoa", True)):
            other = await host.runs.start(agent.report(id_), request_id=id_)
            await other.send("approved", wanted)
            with suppress(ValueError):
                await other
        run = await host.runs.start(agent.report("<b>tea</b>"), request_id=odd)
        page = await tabs.new_page()
        page.on("dialog", lambda question: question.accept())
        await page.goto(f"http://{host.admin_address}/runs")
        await page.fill("#token", TOKEN)
        await page.press("#token", "Enter")
        await expect(page.locator("#runs a")).to_have_text([odd, "cocoa", "coffee"])
        await expect(page.locator("#counts")).to_contain_text("1 done1 failed")
        await expect(page.locator("#schedules")).to_contain_text("weekly")
        await page.click("#runs a >> nth=0")
        await expect(page.locator("#steps li")).to_contain_text(["<b>tea</b>", "say a", "say b"])
        await page.click("#cancel")
        await expect(page.locator("#steps button")).to_have_count(3)
        assert run.status == "cancelled"
        await page.screenshot(path=tmp_path / "runs.png", full_page=True)
        await page.click("#steps button >> nth=1")
        await expect(page.locator("#cancel")).to_be_visible()
        await run.send("approved", True)
        await expect(page.locator("#about")).to_have_text('done "<b>tea</b>"')
        await page.select_option("#state", "failed")
        await expect(page.locator("#runs a")).to_have_text(["coffee"])
        await page.set_viewport_size({"width": 390, "height": 700})
        await page.emulate_media(color_scheme="dark")
        assert await page.evaluate("document.documentElement.scrollWidth") <= 390
        await page.screenshot(path=tmp_path / "runs-phone.png", full_page=True)
        await page.goto(f"http://{host.admin_address}/runs#cocoa")
        await expect(page.locator("#about")).to_have_text('done "cocoa"')
