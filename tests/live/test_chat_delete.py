"""`Chat.delete` through the sync API, on a host and on a client."""

import pytest

import quorate.ai
import quorate.sync

pytestmark = pytest.mark.sockets


class Assistant(quorate.ai.Chat):
    model = "test"


def test_a_sync_host_and_a_sync_client_delete_a_chat(tmp_path):
    with (
        quorate.sync.Host.open(tmp_path / "a", admin="127.0.0.1:0", timeout_s=60) as host,
        quorate.sync.connect(host.admin_address, timeout=60) as client,
    ):
        for caller in (host, client):
            chat = caller.agents.get(Assistant, "chat")
            chat.say("my diagnosis").result()
            assert len(chat.history()) == 2
            chat.delete()
            assert not list(caller.runs.list()) and not list(caller.agents.list())
