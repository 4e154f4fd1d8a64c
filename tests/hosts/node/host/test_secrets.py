"""A host's secrets never appear in the strings that describe it."""

import gc
from pathlib import Path
from typing import Any

import pytest

from quorate import ConfigError
from quorate.hosts.node.host import Host
from quorate.hosts.node.stalls.heartbeat_thread import Heartbeat
from quorate.hosts.settings.config import SECRETS, make_settings
from tests.scenarios import FAST, run_real

pytestmark = pytest.mark.sockets

SECRET = "the secret of this cluster"
TOKEN = "the-token-of-this-admin-api"


def live_reprs() -> list[str]:
    """The repr of every live quorate object."""
    gc.unfreeze()  # a host hides what is older than itself from the collector
    gc.collect()  # the stopped clusters of earlier tests
    ours = [one for one in gc.get_objects() if str(type(one).__module__).startswith("quorate.")]
    return [repr(one) for one in ours]


@pytest.mark.runner(run=run_real)
async def test_nothing_of_a_running_host_shows_a_secret_in_its_repr(tmp_path: Path) -> None:
    secrets = {"secret": SECRET, "admin_token": TOKEN}
    async with Host("a", data=tmp_path / "a", admin="127.0.0.1:0", **secrets, **FAST) as host:
        await host.ready()
        assert (host.settings.secret, host.settings.admin_token) == (SECRET, TOKEN)
        texts = live_reprs()
        assert any(text.startswith("Settings(") for text in texts)
        assert [text for text in texts if SECRET in text or TOKEN in text] == []


def test_a_heartbeat_shows_no_secret_in_its_repr() -> None:
    """The test above sees a heartbeat only if the host has made one by then."""
    assert SECRET not in repr(Heartbeat({}, {}, "a", "quorate", {}, {}, SECRET, None))


@pytest.mark.parametrize("name", SECRETS)
@pytest.mark.parametrize("value", [9182736450192837, ["9182736450192837"], b"9182736450192837"])
def test_a_secret_of_a_wrong_type_is_not_repeated(name: str, value: Any) -> None:
    with pytest.raises(ConfigError, match=f"{name} must (be a quoted string|map names)") as refused:
        make_settings({name: value})
    assert "9182736450192837" not in str(refused.value)


def test_a_key_given_where_its_file_is_meant_is_not_repeated() -> None:
    pem = "-----BEGIN PRIVATE KEY-----\nMC4CAQAwBQYDK2Vw\n"
    for files in (pem, {"certificate": "a.pem", "key": pem, "authority": "ca.pem"}):
        with pytest.raises(ConfigError) as refused:
            make_settings({"tls": files})
        assert "MC4CAQ" not in str(refused.value)
