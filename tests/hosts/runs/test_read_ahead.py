"""The body's copy of a large step result is built while the step's row is being committed."""

import pytest
from pydantic import BaseModel

import quorate
from quorate.core.values import codec
from quorate.hosts.runs.journal import Journal
from quorate.hosts.runs.replay.requests import READ_AT_ONCE_BYTES_MAX
from tests.hosts.runs.hosts import pause
from tests.hosts.runs.scripted import play

LARGE = "x" * READ_AT_ONCE_BYTES_MAX


class Page(BaseModel):
    text: str


async def fetch(result) -> Page:
    return result


@pytest.mark.parametrize(
    ("result", "commit_s", "expected"),
    [
        (Page(text=LARGE), 0.01, ["commit", "read", "committed"]),
        (Page(text=LARGE), 0, ["commit", "committed", "read"]),
        (Page(text="small"), 0.01, ["read", "commit", "committed"]),
        ({"text": LARGE}, 0.01, ["read", "commit", "committed"]),
    ],
    ids=["large", "quick commit", "small", "unchecked"],
)
def test_a_result_is_read_once(monkeypatch, result, commit_s, expected):
    events, received, decode = [], [], codec.decode_with_bytes

    async def keep_step(journal, name, row, **_):
        if name == "fetch":
            events.append("commit")
            if commit_s:
                await pause(commit_s)
            events.append("committed")

    def decode_with_bytes(data):
        if data == codec.encode_value(result):
            events.append("read")
        return decode(data)

    async def body(_):
        received.append(await quorate.step("fetch", fetch, result))

    async def scenario(stage):
        await stage.start(body)

    monkeypatch.setattr(Journal, "keep_step", keep_step)
    monkeypatch.setattr(codec, "decode_with_bytes", decode_with_bytes)
    play(scenario, 1)
    assert events == expected
    assert received == [Page.model_validate(result)] and received[0] is not result


def test_a_large_plain_result_that_does_not_fit_is_marked():
    async def body(_):
        with pytest.raises(ValueError, match="text"):
            await quorate.step("fetch", fetch, {"other": LARGE})
        await quorate.receive("close")

    async def scenario(stage):
        await stage.start(body)
        assert stage.rows()["fetch"].misfit

    play(scenario, 1)
