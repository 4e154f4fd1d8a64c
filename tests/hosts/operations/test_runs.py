"""Runs with a key, through the command line and the HTTP API behind it."""

import json

import pytest

import quorate
from quorate import Host
from tests.hosts.cli.support import Capture, Shell, in_shell
from tests.hosts.client.cluster_support import PATIENT
from tests.hosts.runs.orders import Orders
from tests.hosts.runs.stopped_runs import UNDONE, Till, suspend

pytestmark = pytest.mark.runner(run=in_shell, forward=["capsys"])


class Gate(quorate.Agent):
    @quorate.durable(key_limit=1)
    async def wait(self) -> None:
        await quorate.receive("go")


async def test_the_command_starts_runs_with_a_key(
    shell: Shell, host: Host, /, capsys: Capture
) -> None:
    await host.agents.start(Gate, "gate")
    start = ("run", "start", "gate", "wait", "--key", "tenant-7", "--request-id")
    assert await shell.run(*start, "first") == 0
    assert await shell.run(*start, "second", "--key-limit", "1") == 0
    assert await shell.run(*start, "third", "--key-limit", "0") != 0
    assert "key_limit" in shell.err
    assert await shell.run("run", "get", "second", "--json") == 0
    shown = json.loads(shell.out)
    assert (shown["status"], shown["key"], shown["queued"]) == ("waiting", "tenant-7", True)
    for id_ in ("second", "first"):
        assert await shell.run("run", "send", id_, "go") == 0
    await host.runs.get("second")


async def test_the_commands_pause_and_resume_a_schedule(
    shell: Shell, host: Host, /, capsys: Capture
) -> None:
    gate = await host.agents.start(Gate, "gate")
    await host.runs.schedule("daily", gate.wait(), every=86_400, overlap=False)
    for command, is_paused in (("pause-schedule", True), ("resume-schedule", False)):
        assert await shell.run("run", command, "daily") == 0
        assert await shell.run("run", "schedules", "--json") == 0
        (shown,) = json.loads(shell.out)["schedules"]
        assert (shown["paused"], shown["last_skipped"]) == (is_paused, None)
    assert await shell.run("run", "schedules") == 0
    assert "skipped" in shell.out.lower()
    assert await shell.run("run", "pause-schedule", "weekly") != 0


async def test_the_timeline_from_the_command_and_a_client(
    shell: Shell, host: Host, /, capsys: Capture
) -> None:
    agent = await host.agents.start(Orders, "orders")
    run = await host.runs.start(agent.place(b"tea", failures=1, delay=0.01, mode="fail"))
    with pytest.raises(KeyError):
        await run
    assert await shell.run("run", "timeline", run.id) == 0
    for text in ("failures=1", "step charge", "attempt 1", "undo reserve", "in ship"):
        assert text in shell.out
    assert await shell.run("run", "timeline", run.id, "--offset", "0", "--limit", "1") == 0
    assert "1 of 5 entries" in shell.out and "step reserve" in shell.out
    assert await shell.run("run", "timeline", "unknown") == 1
    async with quorate.connect(host.admin_address, **PATIENT) as client:
        found = await client.runs.get(run.id).timeline(offset=1, limit=1)
        assert found["args"] == [b"tea"] and found["entries"][0]["name"] == "charge"


async def test_parents_and_children_are_linked(
    shell: Shell, host: Host, /, capsys: Capture
) -> None:
    agent = await host.agents.start(Orders, "orders")
    await (await host.runs.start(agent.bundle(1), request_id="bundle"))
    assert await shell.run("run", "get", "bundle", "--json") == 0
    (child,) = json.loads(shell.out)["children"]
    assert await shell.run("run", "get", child, "--json") == 0
    assert json.loads(shell.out)["parent"] == "bundle"
    assert await shell.run("run", "get", "bundle") == 0
    assert child in shell.out
    assert await shell.run("run", "list") == 0
    assert child in shell.out
    assert await shell.run("run", "timeline", "bundle") == 0
    assert "child run" in shell.out and child in shell.out and "parent" not in shell.out
    assert await shell.run("run", "timeline", child) == 0
    assert "parent: bundle" in shell.out
    async with quorate.connect(host.admin_address, **PATIENT) as client:
        found = await client.runs.get("bundle").timeline()
        assert found["children"] == found["entries"][0]["children"] == [child]
        (listed,) = await client.runs.list(child)
        assert listed.describe()["parent"] == "bundle"


async def test_commands_claim_no_effect_that_did_not_happen(
    shell: Shell, host: Host, /, capsys: Capture
) -> None:
    async def output(command: str) -> str:
        assert await shell.run(*command.split()) == 0
        return shell.out

    gate = await host.agents.start(Gate, "gate")
    run = await host.runs.start(gate.wait(), request_id="r", key="k")
    assert await output("run cancel r") == "r is being cancelled\n"
    with pytest.raises(quorate.Cancelled):
        await run
    assert "r has already ended" in await output("run cancel r")
    assert await output("run retry r") == "r is being retried\n"
    await run.send("go")
    await run
    assert "r has already ended" in await output("run cancel r")
    for command in ("run forget missing", "queue delete missing"):
        assert await output(command) == "missing is deleted\n"


async def test_a_run_names_the_missing_agent_that_it_waits_for(
    shell: Shell, host: Host, /, capsys: Capture
) -> None:
    assert await shell.run("run", "start", "gate", "wait", "--request-id", "early") == 0
    for command in ("get", "list", "timeline"):
        assert await shell.run("run", command, "early") == 0
        assert "agent 'gate' does not exist" in shell.out
    await host.agents.start(Gate, "gate")
    run = host.runs.get("early")
    assert run.describe()["warning"] is None
    await run.send("go")
    await run
    await host.agents.stop("gate")
    assert run.describe()["warning"] is None


async def test_an_operator_decides_for_runs_that_have_stopped(
    shell: Shell, host: Host, /, capsys: Capture
) -> None:
    till = await host.agents.start(Till, "till")
    UNDONE.clear()
    for method in ("typo", "clean_up"):
        await host.runs.start(getattr(till, method)(), request_id=method)
    await suspend(host, await host.runs.start(till.random_price(), request_id="price"))
    async with quorate.connect(host.admin_address, **PATIENT) as client:
        typo = client.runs.get("typo")
        with pytest.raises(KeyError):
            await typo
        with pytest.raises(KeyError):
            await anext(typo.pieces())
        assert typo.describe()["undo_waits"] and typo.not_undone() == ["charge"]
        with pytest.raises(ValueError, match="blocked"):
            await client.runs.get("clean_up")
        with pytest.raises(quorate.Refused, match="'release'"):
            await client.runs.get("clean_up").retry()
    for words in (("run", "list"), ("run", "timeline", "typo")):
        assert await shell.run(*words) == 0
        assert "undo waits" in shell.out
    assert await shell.run("run", "cancel", "typo") == 0
    with pytest.raises(KeyError):
        await host.runs.get("typo")
    assert UNDONE == ["receipt"]
    assert await shell.run("run", "retry", "clean_up") == 1
    assert "'release'" in shell.err
    assert await shell.run("run", "retry", "clean_up", "reserve") == 0
    assert await shell.run("run", "retry", "price") == 0
    assert await host.runs.get("price") == "paid"
