"""`quorate run check` on a real host and its backup; suspended runs as operators see them."""

import asyncio
import json
import shlex
import tarfile
from contextlib import asynccontextmanager

import aiohttp
import pytest

import quorate
from quorate.hosts.cli.main import main
from tests.browser import chromium, window
from tests.hosts.cli.deploy_check import shop
from tests.tidy.source import ROOT

pytestmark = pytest.mark.processes

SHOP = "tests.hosts.cli.deploy_check.shop"
TOKEN = "a-token-of-some-length"


@asynccontextmanager
async def host_with(folder, *classes):
    settings = {"admin": "127.0.0.1:0", "admin_token": TOKEN, "timeout_s": 60, "agent_lease_s": 120}
    async with asyncio.timeout(300), quorate.Host.open(folder / "a", **settings) as host:
        for cls in classes:
            host.agents.register(cls)
        yield host


async def open_runs(host):
    order = await host.agents.start(shop.Order, "order", args={"shop": "north"})
    await host.runs.start(host.agents.get(shop.Other, "other").wait(), request_id="other-1")
    ended = await host.runs.start(order.place({"sku": "jam"}))
    await ended.send("go")
    await ended
    run = await host.runs.start(order.place({"sku": "tea"}), request_id="order-1")
    async for progress in run.watch():
        if progress.step == "note":
            break


@pytest.fixture(scope="module")
def backup(tmp_path_factory):
    folder = tmp_path_factory.mktemp("shop")

    async def make():
        async with host_with(folder) as host:
            await open_runs(host)
            await host.backup(folder / "backup")

    asyncio.run(make())
    return folder / "backup"


@pytest.fixture
def check(backup, capsys):
    def run(cls, *options):
        shop.effects.clear()
        words = ["--agents", f"{SHOP}:{cls}", "--backup", str(backup), "--json", *options]
        code = main(["run", "check", *words])
        assert not shop.effects
        return code, json.loads(capsys.readouterr().out)

    return run


@pytest.mark.parametrize("cls", ["Order", "Renamed", "Patched"])
def test_compatible_code_passes(check, cls):
    code, report = check(cls)
    assert (code, report["passed"], report["suspended"]) == (0, 1, [])
    [other] = report["not_checked"]
    assert other["id"] == "other-1" and f"'{SHOP}:Other' was not given" in other["reason"]
    assert check(cls, "--strict")[0] == 1
    assert check(cls, "--strict", "--agents", f"{SHOP}:Other")[0] == 0


def test_a_step_with_other_arguments_is_reported(check):
    code, report = check("OtherArgument")
    [run] = report["suspended"]
    assert (code, report["passed"], run["id"]) == (1, 0, "order-1")
    assert "other arguments" in run["reason"] and not check("Order")[1]["warnings"]


@pytest.mark.parametrize(
    ("cls", "reason"), [("MethodGone", "place"), ("NewField", "colour"), ("NewStep", "check")]
)
def test_incompatible_code_is_reported(check, cls, reason):
    code, report = check(cls)
    assert report["suspended"], "nothing would be suspended"
    [run] = report["suspended"]
    assert (code, report["passed"], run["id"], run["agent"]) == (1, 0, "order-1", "order")
    assert reason in run["reason"]


@pytest.mark.parametrize(
    ("cls", "reason"),
    [
        ("Calls", "calls an agent"),
        ("Writes", "uses self.state"),
        ("Stops", "stops its agent"),
        ("Activated", "--activate"),
    ],
)
def test_a_run_that_needs_more_than_the_backup_is_not_checked(check, cls, reason):
    code, report = check(cls)
    assert (code, report["passed"], report["suspended"]) == (0, 0, [])
    assert reason in report["not_checked"][0]["reason"]


def test_the_next_run_of_a_schedule_is_checked(tmp_path, capsys):
    async def make():
        async with host_with(tmp_path) as host:
            order = await host.agents.start(shop.Order, "order", args={"shop": "north"})
            await host.runs.schedule("daily", order.place({"sku": "tea"}), every=86_400)
            await host.backup(tmp_path / "backup")

    asyncio.run(make())
    words = ["run", "check", "--backup", str(tmp_path / "backup"), "--strict", "--agents"]
    assert main([*words, f"{SHOP}:Renamed"]) == 0
    assert main([*words, f"{SHOP}:MethodGone"]) == 1
    assert "would be suspended: daily@next" in capsys.readouterr().out


def test_on_activate_is_called_on_request(check):
    assert check("Activated", "--activate")[1]["passed"] == 1


def test_a_check_that_loses_the_journal_is_caught(check, monkeypatch):
    monkeypatch.setattr("quorate.hosts.cli.deploy_check.check.steps_of", lambda *_: {})
    with pytest.raises(AssertionError, match="nothing would be suspended"):
        test_incompatible_code_is_reported(check, "NewStep", "check")


def test_bad_input_gives_a_clear_error(backup, tmp_path, capsys):
    (tmp_path / "cut").write_bytes(backup.read_bytes()[:-30])
    for cls, file, code, error in [
        ("Missing", backup, 2, "cannot be loaded"),
        ("Order", tmp_path / "absent", 2, "cannot be read"),
        ("Order", tmp_path / "cut", 1, "cut off"),
    ]:
        assert main(["run", "check", "--agents", f"{SHOP}:{cls}", "--backup", str(file)]) == code
        assert error in capsys.readouterr().err


def test_a_backup_of_the_last_release_is_read(tmp_path, capsys):
    with tarfile.open(ROOT / "tests/released/work-c28c9a2.tar.xz") as archive:
        [member] = [one for one in archive if one.isfile() and "backup" in one.name]
        (tmp_path / "backup").write_bytes(archive.extractfile(member).read())
    words = ["--agents", "tests.released.test_unfinished_work:Writer", "--strict"]
    assert main(["run", "check", *words, "--backup", str(tmp_path / "backup")]) == 0
    assert "2 can be replayed" in capsys.readouterr().out


def test_a_chat_that_waits_for_approval_is_checked(tmp_path, capsys):
    from tests.hosts.cli.deploy_check.shop_chat import Assistant

    async def make():
        async with host_with(tmp_path, shop.Order) as host:
            await host.agents.start(shop.Order, "order")
            chat = host.agents.get(Assistant, "chat")
            for approves in (True, False):  # the second answer has a conversation to read
                async for token in chat.say("Note it."):
                    if token == "" and not approves:
                        await host.backup(tmp_path / "backup")
                        return
                    for call in await chat.approvals():
                        await chat.approve(call.call_id)

    asyncio.run(make())
    shop.effects.clear()
    words = ["--agents", f"{SHOP}_chat:Assistant", "--backup", str(tmp_path / "backup")]
    assert main(["run", "check", "--strict", *words]) == 0
    assert "1 can be replayed" in capsys.readouterr().out and not shop.effects


@pytest.mark.runner(run=asyncio.run)
async def test_an_operator_checks_a_cluster_and_then_sees_the_suspended_run(tmp_path, capsys):
    from playwright.async_api import expect

    program = chromium()

    async def typed(host, line, code):
        where = f"--admin {host.admin_address} --token {TOKEN} --timeout 60"
        ended = await asyncio.to_thread(main, shlex.split(f"{line} {where}"))
        shown = capsys.readouterr().out
        assert ended == code, shown
        return shown

    async with host_with(tmp_path) as host:
        await open_runs(host)
        shown = await typed(host, f"run check --agents {SHOP}:NewField", 1)
        assert shown.startswith("would be suspended: order-1 (order, place): ")
        assert shown.endswith("0 can be replayed, 1 would be suspended, 1 not checked\n")

    async with host_with(tmp_path, shop.NewField, shop.Other) as host:
        with pytest.raises(quorate.StepsChanged, match="colour"):
            await host.runs.get("order-1")
        for line, code in [("health", 1), ("run list --status suspended", 0)]:
            shown = await typed(host, line, code)
            assert "order-1" in shown and "colour" in shown and "other-1" not in shown
        assert "colour" in await typed(host, "run get order-1", 0)
        async with quorate.connect(host.admin_address, token=TOKEN) as client:
            [run] = await client.runs.list(status="suspended")
            assert run.status == "suspended" and "colour" in run.describe()["suspended"]
        url, headers = f"http://{host.admin_address}", {"Authorization": f"Bearer {TOKEN}"}
        async with aiohttp.request("GET", f"{url}/metrics", headers=headers) as answer:
            assert 'quorate_runs_suspended{host="a"} 1.0' in await answer.text()

        async with window(program) as tabs:
            page = await tabs.new_page()
            page.on("dialog", lambda question: question.accept())
            await page.goto(f"{url}/runs")
            await page.fill("#token", TOKEN)
            await page.press("#token", "Enter")
            await page.select_option("#state", "suspended")
            await expect(page.locator("#runs a")).to_have_text(["order-1"])
            await expect(page.locator("#runs")).to_contain_text("colour")
            await page.click("#runs a")
            await expect(page.locator("#about")).to_contain_text("colour")
            await page.screenshot(path=tmp_path / "suspended.png", full_page=True)
            await page.click("#cancel")
            await expect(page.locator("#about")).to_contain_text("cancelled")


@pytest.mark.runner(run=asyncio.run)
async def test_clients_learn_which_class_is_missing(tmp_path, capsys, monkeypatch):
    # The host answers at the deadline, and on a busy machine more than a second after it.
    monkeypatch.setattr("quorate.hosts.cli.client.SLACK_S", 60)
    monkeypatch.setattr("quorate.hosts.client.pending_call.GRACE_S", 60)

    async with host_with(tmp_path) as host:
        await host.agents.start(shop.Other, "other")
    async with host_with(tmp_path, shop.Order) as host:
        await host.agents.ready()
        async with quorate.connect(host.admin_address, token=TOKEN) as client:
            with pytest.raises(quorate.Timeout, match=f"no host has the class '{SHOP}:Other'"):
                await client.agents.get("other").options(timeout=2).wait()
        words = f"agent call other wait --admin {host.admin_address} --token {TOKEN} --timeout 2"
        assert await asyncio.to_thread(main, words.split()) == 1
        assert "former_kinds" in capsys.readouterr().err
