"""A client sends a chat a large file, and is told about `args` that the chat does not use."""

import os
from base64 import b64decode

import pytest
from pydantic_ai import BinaryContent

import quorate
from quorate.ai import Chat
from tests.live.processes import SECRET, cluster
from tests.scenarios import run_real

FILE_BYTES = (32 << 20) - 1000
pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(not os.environ.get("QUORATE_SOAK"), reason="needs QUORATE_SOAK"),
]


def test_a_large_file_and_other_args_through_a_client(tmp_path, caplog):
    file = BinaryContent(os.urandom(FILE_BYTES), media_type="image/png")

    async def scenario(admin):
        async with quorate.connect(admin, timeout=100) as client:
            chat = await client.agents.start(Chat, "chat", args={"model": "test"})
            await chat.say(["What is this?", file])
            client.agents.get(Chat, "chat", args={"model": "test", "instructions": "new"})
            twin = await chat.fork("twin")
            *parts, last = [entry async for entry in twin.export()]
            assert b"".join(b64decode(one["data"]) for one in parts) == file.data
            assert f"[image/png, {FILE_BYTES} bytes]" in last["exchange"]
            assert "these args were not applied: instructions" in caplog.text

    options = ("--secret", SECRET, "--agents", "quorate.ai:Chat")
    with cluster(tmp_path, "a", auth={"a": options}) as hosts:
        run_real(scenario(hosts["a"].admin))
