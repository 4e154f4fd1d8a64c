"""A running client whose token or certificate is refused warns, and raises if that lasts."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

import quorate
import quorate.sync
from quorate.hosts.client import auth_failures
from tests.certificates import dev_certificates
from tests.hosts.client.cluster_support import PATIENT, hosts, ports, scenario, served, until

pytestmark = pytest.mark.processes

TOKEN = "old" * 8


def credentials(folder: Path, what: str) -> tuple[dict[str, Any], dict[str, Any], dict[str, Any]]:
    """Return the settings of the host, its changed settings, and the options of the client."""
    if what == "token":
        return {"admin_token": TOKEN}, {"admin_token": "new" * 8}, {"token": TOKEN}
    old, new = (dev_certificates(folder / name, ["localhost"])["localhost"] for name in "12")
    before, after = ({"admin_tls": quorate.TlsFiles(str(f.cert), str(f.key))} for f in (old, new))
    return {**before, "admin": "localhost:0"}, after, {"ca": old.ca}


async def restart(cluster: quorate.Cluster, **settings: Any) -> None:
    admin = ports(cluster).removeprefix("https://")
    await cluster.stop_host("a")
    await cluster.restart("a", admin=admin, **settings)


def warnings(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [text for text in caplog.messages if "cannot use the host" in text]


async def work(value: int) -> int:
    return value


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("sync", [False, True])
@pytest.mark.parametrize(("what", "remedy"), [("token", "token="), ("certificate", "ca=")])
@scenario
async def test_watches_and_workers_raise_when_the_refusal_lasts(
    what: str,
    remedy: str,
    sync: bool,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    monkeypatch.setattr(auth_failures, "REFUSED_MAX_S", 0.3)
    before, after, options = credentials(tmp_path, what)
    async with hosts(**before) as cluster:
        if sync:
            blocking = quorate.sync.connect(ports(cluster), **PATIENT | options)
            await asyncio.to_thread(blocking.start)
            calls = [
                asyncio.to_thread(lambda: next(iter(blocking.kv.watch("k")))),
                asyncio.to_thread(lambda: blocking.queue("mail").work(lambda value: value)),
            ]
        else:
            client = quorate.connect(ports(cluster), **PATIENT | options)
            await client.start()
            calls = [anext(client.kv.watch("k")), client.queue("mail").work(work)]
        waiting = [asyncio.ensure_future(call) for call in calls]
        try:
            await until(lambda: len(set(served())) >= 2)
            await restart(cluster, **after)
            for task in waiting:
                with pytest.raises(quorate.ConfigError, match=remedy):
                    await task
        finally:
            await (asyncio.to_thread(blocking.stop) if sync else client.stop())
    assert len(warnings(caplog)) == 1
    assert remedy in warnings(caplog)[0]


@scenario
async def test_a_short_refusal_is_only_a_warning(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(auth_failures, "REFUSED_MAX_S", 120)
    async with (
        hosts(admin_token=TOKEN) as cluster,
        quorate.connect(ports(cluster), token=TOKEN, **PATIENT) as client,
    ):
        waiting = asyncio.ensure_future(anext(client.kv.watch("k")))
        await restart(cluster, admin_token="new" * 8)
        await until(lambda: warnings(caplog))
        await restart(cluster)
        await client.kv.put("k", 1)
        assert (await waiting).value == 1


@scenario
async def test_a_followed_mapping_resumes_when_the_token_is_accepted_again(monkeypatch):
    monkeypatch.setattr(auth_failures, "REFUSED_MAX_S", 0.3)

    def read():
        try:
            return config.get("k")
        except quorate.ConfigError:
            return "rejected"

    async with (
        hosts(admin_token=TOKEN) as cluster,
        quorate.connect(ports(cluster), token=TOKEN, **PATIENT) as client,
    ):
        config = await client.kv.follow()
        changed = asyncio.ensure_future(config.changed())
        await restart(cluster, admin_token="new" * 8)
        await until(lambda: read() == "rejected")
        with pytest.raises(quorate.ConfigError):
            await asyncio.wait_for(changed, 5)
        await cluster.hosts["a"].kv.put("k", 1)
        await restart(cluster)
        await until(lambda: read() == 1)
        await client.kv.put("k", 2)
        await until(lambda: read() == 2)
        assert config.copy() == {"k": 2}
        config.close()  # the error's traceback still refers to it


@scenario
async def test_both_tokens_work_while_only_one_host_has_the_new_one():
    async with hosts(3, admin_token=TOKEN) as cluster:
        await cluster.stop_host("a")
        await (await cluster.restart("a", admin_token="new" * 8)).ready(60)
        for token in (TOKEN, "new" * 8):
            async with quorate.connect(ports(cluster), token=token, **PATIENT) as client:
                await client.kv.put("k", token, retry=5)
                assert await client.kv.get("k") == token


def test_hosts_that_are_only_down_never_count_as_refusing() -> None:
    seen = auth_failures.RejectedHosts()
    seen.on_no_host(0, refused=True)
    assert seen.have_lasted(auth_failures.REFUSED_MAX_S)
    seen.on_no_host(1, refused=False)
    assert not seen.have_lasted(1000)
