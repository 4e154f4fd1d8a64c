"""`quorate store` and `quorate partition`: what they print and what they ask for."""

import json
import re
from base64 import urlsafe_b64encode
from unittest.mock import AsyncMock

import pytest

from quorate import Host
from quorate.consistency.guarantees.levels import bounded
from quorate.consistency.store.store import Store
from quorate.core.errors import StaleReplica
from quorate.hosts.cli.main import main
from quorate.hosts.operations.formatting.store_tables import report
from tests.hosts.cli.support import Shell, in_shell
from tests.hosts.server.real_hosts import (
    added,
)
from tests.hosts.server.store_states import (
    REPORT,
    open_carts,
    record_options,
    report_lag,
    report_partition,
    write_conflict,
)

pytestmark = [pytest.mark.processes, pytest.mark.runner(run=in_shell, forward=["capsys"])]

Capture = pytest.CaptureFixture[str]


async def test_stores_are_listed_with_replication(
    shell: Shell, host: Host, /, capsys: Capture
) -> None:
    await open_carts(host)
    report_lag(host)
    assert await shell.run("store", "list") == 0
    lines = shell.out.splitlines()
    assert lines[0].split() == ["STORE", "RESOLVER", "REPLICAS", "KEYS", "CONFLICTS"]
    assert lines[1].split() == ["carts", "lww", "3", "0", "0"]
    assert f"ring epoch {host.runtime.stores.replica.placement.ring.epoch}: a\n" in shell.out
    assert "log retained for peers: 2 records, 900 bytes" in shell.out
    assert "problem: clock of b is ahead" in shell.out
    assert await shell.run("store", "list", "--json") == 0
    assert json.loads(shell.out)["peers"]["b"]["hints_bytes"] == 12


async def test_a_key_is_written_and_read_with_its_receipt_and_session(
    shell: Shell, host: Host, /, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    await open_carts(host)
    options = record_options(monkeypatch)
    words = ("store", "put", "carts", "ann b", '{"qty": 2}')
    assert await shell.run(*words, "--consistency", "strong", "--session", "") == 0
    first, second = shell.out.splitlines()
    written = (await host.store("carts", consistency="eventual").get_entry("ann b")).version
    version, epoch = (
        f"{written.actor}:{written.seq}",
        host.runtime.stores.replica.placement.ring.epoch,
    )
    assert re.fullmatch(
        rf"strong  version {version}  term {host.runtime.group.term}  index \d+  "
        f"on disk at a  ring epoch {epoch}",
        first,
    )
    token = second.removeprefix("session ")
    from_memory = ("store", "put", "carts", "x", "1", "--from-memory")
    assert await shell.run(*from_memory) != 0
    assert await shell.run(*from_memory, "--consistency", "eventual") == 0
    assert "in memory at a" in shell.out
    assert options[-1] == {"consistency": "eventual", "durable": False}
    get = ("store", "get", "carts", "ann b")
    assert await shell.run(*get, "--level", "session", "--session", token) == 0
    assert json.loads(shell.out.split("register")[0]) == {"qty": 2}
    assert f"register  level session  from a  version {version}" in shell.out
    assert await shell.run(*get, "--staleness-ms", "200", "--json") == 0
    assert json.loads(shell.out)["value"] == {"qty": 2}
    assert options[-1] == {"level": bounded(ms=200)}
    assert await shell.run("store", "keys", "carts", "an") == 0
    assert shell.out == "ann b\n"
    assert await shell.run("store", "promote", "carts", "ann b") == 0
    assert await shell.run("store", "del", "carts", "ann b") == 0
    assert await shell.run(*get) == 1
    assert "no key 'ann b' in store 'carts'" in shell.err


async def test_siblings_and_conflicts_are_shown_with_where_to_go_on(
    shell: Shell, host: Host, /, capsys: Capture
) -> None:
    async with added(host, "b", "voter") as b:
        await write_conflict(host, b, "ann", (1, 2), resolver="siblings")
        assert await shell.run("store", "get", "carts", "ann") == 0
        assert sorted(shell.out.splitlines()[-2:]) == ["sibling: 1", "sibling: 2"]
        assert await shell.run("store", "list") == 0
        assert shell.out.splitlines()[1].split() == ["carts", "siblings", "3", "2", "1"]
        conflict = await anext(host.store("carts", consistency="eventual").conflicts())
        assert await shell.run("store", "conflicts", "carts") == 0
        assert shell.out.splitlines()[1].split()[2:5] == ["ann", "siblings", conflict.reason]
        after = urlsafe_b64encode(conflict.position).decode()
        assert f"(continue with --after {after})" in shell.out
        assert await shell.run("store", "conflicts", "carts", "--after", after) == 0
        assert shell.out == "no conflicts\n"


async def test_a_cut_and_what_the_heal_reconciled(
    shell: Shell, host: Host, /, capsys: Capture
) -> None:
    report_partition(host)
    assert await shell.run("partition", "status") == 0
    assert "host a: majority_side, reaches a majority" in shell.out
    assert "not reached: c (outgoing only)" in shell.out
    assert await shell.run("partition", "report") == 0
    assert "2 keys diverged" in shell.out
    assert await shell.run("partition", "report", "--limit", "5", "--json") == 0
    assert len(json.loads(shell.out)["reports"]) == 2


def test_a_report_reads_like_one() -> None:
    body = {**REPORT, "diverged_keys": 3, "keys_not_looked_at": 4, "why": "c went away again"}
    body["diverged"] = [
        {**row, "losers": [{**loser, "value": "x" * 100} for loser in row["losers"]]}
        for row in REPORT["diverged"]
    ]
    text = report(body).splitlines()
    assert text[0] == (
        "report 1 of a: c back at 2023-11-14 22:13:20Z after 12.5 s; complete in 0.25 s"
    )
    assert text[1] == "c went away again"
    assert text[3].split() == ["c", "4", "5", "400", "500"]
    ann, likes = text[5], text[6]
    assert ann.split()[:5] == ["carts", "ann", "lww", "c:", '{"qty":']
    assert ann.endswith("…")
    assert likes.split() == ["carts", "likes", "crdt", "pn_counter", "merged", "-"]
    assert text[7:] == [
        "3 keys diverged, 1 not shown",
        "4 changed keys were not examined, because there were too many",
    ]


async def test_errors_keep_their_outcome(
    shell: Shell, host: Host, /, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    await open_carts(host)
    error = StaleReplica("nobody here has seen that session")
    monkeypatch.setattr(Store, "get_entry", AsyncMock(side_effect=error))
    assert await shell.run("store", "get", "carts", "k") == 1
    assert "nobody here has seen that session" in shell.err
    assert await shell.run("store", "put", "carts", "k", "hello") == 2
    assert "--text" in shell.err


def test_wrong_words_end_with_usage(capsys: Capture) -> None:
    for words in (
        ["store"],
        ["store", "get", "carts"],
        ["store", "get", "carts", "k", "--level", "strong"],
        ["store", "put", "carts", "k", "1", "--consistency", "linearizable"],
        ["partition"],
    ):
        with pytest.raises(SystemExit) as ended:
            main(words)
        assert ended.value.code == 2
