"""Every command that queries a host: its text output, JSON output and exit code."""

import json
from typing import Any

import pytest

from quorate import Host
from quorate.core.errors import NoQuorum, NotLeader, OutcomeUnknown, Unavailable
from quorate.hosts.cli.main import main
from tests.hosts.cli.support import Capture, Shell, in_shell
from tests.hosts.server.real_hosts import (
    added,
    announce,
    contents,
    forget_history,
    override_status,
    served,
    spy,
)

pytestmark = [
    pytest.mark.processes,
    pytest.mark.quick,
    pytest.mark.runner(run=in_shell, forward=["capsys"]),
]

TOKEN = "a-token-of-enough-letters"


async def test_a_key_is_put_read_listed_and_deleted(
    shell: Shell, host: Host, /, capsys: Capture
) -> None:
    assert await shell.run("kv", "put", "users/ann b", '{"age": 3}') == 0
    receipt = (
        f"revision {host.runtime.group.machine.revision}  term {host.runtime.group.term}  index "
    )
    assert 0 < int(shell.out.removeprefix(receipt)) <= host.runtime.group.machine.applied_index
    assert await shell.run("kv", "get", "users/ann b") == 0
    assert json.loads(shell.out) == {"age": 3}
    assert await shell.run("kv", "get", "users/ann b", "--json", "--level", "local") == 0
    assert json.loads(shell.out)["version"] == 1
    assert await shell.run("kv", "list", "users/") == 0
    assert shell.out.splitlines()[0].split() == ["KEY", "VERSION", "REVISION", "VALUE"]
    assert await shell.run("kv", "del", "users/ann b") == 0
    assert await shell.run("kv", "get", "users/ann b") == 1
    assert "no key 'users/ann b'" in shell.err
    assert await contents(host) == {}


async def test_a_compare_that_fails_is_a_refusal_with_the_present_record(
    shell: Shell, host: Host, /, capsys: Capture
) -> None:
    assert await shell.run("kv", "put", "k", "1", "--if-absent") == 0
    first = str(host.runtime.group.machine.revision)
    assert await shell.run("kv", "put", "k", "2", "--if-absent") == 1
    assert "found version 1" in shell.err
    assert await shell.run("kv", "put", "k", "2", "--if-version", "1") == 0
    assert await shell.run("kv", "del", "k", "--if-revision", first, "--json") == 1
    assert json.loads(shell.err)["present"]["value"] == 2


async def test_text_that_is_not_json_is_explained(
    shell: Shell, host: Host, /, capsys: Capture
) -> None:
    assert await shell.run("kv", "put", "k", "hello") == 2
    assert "--text" in shell.err
    assert await contents(host) == {}
    assert await shell.run("kv", "put", "k", "hello", "--text") == 0
    assert await host.kv.get("k") == "hello"


async def test_a_watch_prints_changes_and_stops_after_its_count(
    shell: Shell, host: Host, /, capsys: Capture
) -> None:
    first = (await host.kv.put("u/1", {"a": 1})).revision
    await host.kv.delete("u/1")
    since = ("--from-revision", str(first))
    assert await shell.run("kv", "watch", "u/", *since, "--count", "2") == 0
    assert shell.out.splitlines() == [
        f'{first}  put     u/1  {{"a": 1}}',
        f"{first + 1}  delete  u/1",
    ]
    forget_history(host, first + 1)
    assert await shell.run("kv", "watch", *since) == 1
    assert "has been compacted" in shell.err


async def test_the_cluster_its_members_and_links_are_shown(
    shell: Shell, host: Host, /, capsys: Capture
) -> None:
    assert await shell.run("status") == 0
    assert "leader a" in shell.out
    assert "a *" in shell.out
    about = {"own_ends_at": 2e9, "authority_ends_at": 3e9, "problem": "torn"}
    override_status(host, certificates=about)
    assert await shell.run("status") == 0
    assert "certificate expires 2033-05-18 03:33 UTC  authority expires 2065-01-24" in shell.out
    assert "not used: torn" in shell.out
    assert await shell.run("status", "--json") == 0
    assert json.loads(shell.out)["term"] == host.runtime.group.term
    await host.registry.register("cart:7", b"\x01")
    await host.snapshot()
    async with host.lock("rebuild"), host.election("cron").campaign(1):
        for words in (["member", "list"], ["names"], ["locks"], ["elections"], ["snapshots"]):
            assert await shell.run(*words) == 0
            assert shell.out
            assert await shell.run(*words, "--json") == 0
            json.loads(shell.out)
    async with added(host, "b"):
        spy(host.runtime.group.requests, "ask", side_effect=Unavailable("no answer"))
        assert await shell.run("reachability") == 0
    assert "RTT_MS" in shell.out
    assert "unknown: no answer" in shell.out


async def test_orders_reach_the_host(shell: Shell, host: Host, /, capsys: Capture) -> None:
    async with served("d", join=True) as d, added(host, "c", "voter"):
        assert await shell.run("member", "add", "d", d.address, "--learner") == 0
        assert host.members.get("d").role == "learner"
        moved = d.address.replace("127.0.0.1", "localhost")
        readdress = spy(host.members, "readdress")
        assert await shell.run("member", "address", "d", moved) == 0
        assert shell.out == f"d now has the address {moved}\n"
        assert readdress.call_args_list[0].args == ("d", moved)
        assert await shell.run("member", "remove", "d") == 0
        assert host.members.get("d") is None
        assert await shell.run("transfer", "c") == 0
        assert (shell.out, host.leader) == ("c leads\n", "c")
        assert await shell.run("snapshot") == 0
        assert host.runtime.folder.state.latest() is not None


async def test_an_error_says_the_outcome_and_the_leader(
    shell: Shell, host: Host, /, capsys: Capture
) -> None:
    await announce(host, "b", "127.0.0.1:7502")
    override_status(host, leader="b")
    put = spy(host.kv, "put", side_effect=NoQuorum("2 of 3 are away"))
    assert await shell.run("kv", "put", "k", "1") == 1
    assert "2 of 3 are away" in shell.err
    assert "the leader is b at 127.0.0.1:7502" in shell.err
    put.side_effect = OutcomeUnknown("no answer")
    assert await shell.run("kv", "put", "k", "1") == 1
    assert "may have been applied" in shell.err
    assert await shell.run("kv", "put", "k", "1", "--json") == 1
    assert json.loads(shell.err)["outcome"] == "unknown"
    spy(host.members, "add", side_effect=Unavailable("not a voter yet", outcome="applied"))
    assert await shell.run("member", "add", "d", "127.0.0.1:1") == 1
    assert "it was applied" in shell.err


async def test_a_host_that_does_not_lead_is_followed_to_the_leader(
    shell: Shell, host: Host, /, capsys: Capture
) -> None:
    async with served("b") as leader:
        await announce(host, "b", leader.admin_address)
        spy(host, "transfer_leadership", side_effect=NotLeader("b leads", leader="b"))
        transfer = spy(leader, "transfer_leadership", return_value="c")
        assert await shell.run("transfer", "c") == 0
    assert [call.args for call in transfer.call_args_list] == [("c",)]


@pytest.mark.runner(run=in_shell, forward=["capsys"], admin_token=TOKEN)
async def test_a_token_is_taken_from_the_option_or_the_environment(
    shell: Shell, host: Host, /, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert await shell.run("status") == 1
    assert "token" in shell.err
    assert await shell.run("status", "--token", TOKEN) == 0
    assert await shell.run("status", "--token", f"{TOKEN}\n") == 2
    assert "newline" in shell.err and TOKEN not in shell.err
    monkeypatch.setenv("QUORATE_TOKEN", TOKEN)
    assert await shell.run("status") == 0


def test_wrong_words_end_with_usage(capsys: Capture) -> None:
    for words in (["frobnicate"], ["kv"], ["kv", "get"], ["kv", "get", "k", "--level", "x"]):
        with pytest.raises(SystemExit) as ended:
            main(words)
        assert ended.value.code == 2
    assert main([]) == 2
    assert main(["--version"]) == 0
    assert "quorate" in capsys.readouterr().out


async def test_a_missing_key_is_distinguished_from_a_missing_route(
    shell: Shell, host: Host, /, capsys: Capture, monkeypatch: Any
) -> None:
    assert await shell.run("kv", "get", "k") == 1
    assert "no key 'k'" in shell.err
    monkeypatch.setattr("quorate.hosts.cli.client.AdminClient._target", lambda *_: "/v1/new")
    assert await shell.run("kv", "get", "k") == 1
    assert "is its release older?" in shell.err
