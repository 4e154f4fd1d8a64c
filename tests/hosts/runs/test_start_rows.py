"""A start writes `~begun` and the arguments, and the run does not write them again."""

import pytest

import quorate
from quorate.hosts.runs import local_runs
from quorate.hosts.runs.rows import BEGUN, RUNS, STEPS, step_key
from quorate.hosts.user_code.value_validation import RUN_ARGUMENTS
from tests.hosts.runs.scripted import CODE, fail, play, step

pytestmark = pytest.mark.runner(3, run=play)
TEXT = "x" * 2000


async def test_first_step_needs_no_commit_after_the_start(stage, /):
    await stage.agent.reserved()
    await stage.start(lambda _: step("one"))
    assert await stage.run == "one"
    machine = stage.run._service._group.machine
    begun = machine.kv_get(step_key("r", BEGUN), STEPS)
    assert begun.mod_revision == machine.kv_get("r", RUNS).create_revision


async def patched_body(_):
    return await step("new" if quorate.patched("change") else "old")


async def test_new_run_takes_the_new_branch(stage, /):
    await stage.agent.reserved()
    await stage.start(patched_body)
    assert await stage.run == "new"


async def test_interrupted_first_step_keeps_the_old_branch(stage, /):
    await stage.agent.reserved()
    await stage.start(lambda _: step("old", 60))
    await stage.replay(patched_body)
    assert await stage.run == "old"


@pytest.mark.parametrize("is_inline", [True, False], ids=["stored before 0.3.0", "own row"])
async def test_arguments_last_as_long_as_the_run(stage, /, monkeypatch, is_inline):
    if is_inline:
        monkeypatch.setattr(local_runs, "INLINE_ARGUMENTS_BYTES_MAX", 1 << 20)
    await stage.start(lambda *_: quorate.step("one", fail, "one"), TEXT)
    machine = stage.run._service._group.machine
    assert stage.run.status == "failed"
    assert (TEXT.encode() in machine.kv_get("r", RUNS).value) == is_inline
    assert (await stage.run.timeline())["args"] == [TEXT]
    CODE["body"] = lambda _, text: quorate.step("one", len, text)
    await stage.run.retry()
    assert await stage.run == len(TEXT)
    await stage.run.delete()
    assert not list(machine.kv_rows("", RUN_ARGUMENTS))
