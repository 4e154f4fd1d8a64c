"""Keys, names and values cannot send control sequences to the user's terminal."""

import json
import logging
import re
import subprocess

import pytest

from quorate import Host
from quorate.hosts.cli.logs import LogLines
from quorate.hosts.operations.formatting import agent_tables, store_tables, tables
from quorate.hosts.operations.formatting.escaping import line, lines, word
from tests.hosts.cli.support import Shell, in_shell
from tests.hosts.server.real_hosts import (
    override_status,
)
from tests.hosts.server.store_states import open_carts
from tests.tidy.source import ROOT

pytestmark = pytest.mark.processes

Capture = pytest.CaptureFixture[str]

EVIL = "k\x1b[2K\x1b]0;owned\x07\x9b31m\x7f\nforged  1  1  \u202eline"
KEY = {"revision": 1, "key": EVIL}
HOST = {
    "id": EVIL,
    "agents": 2,
    "draining": False,
    "reachable": True,
    "cpu": 0.5,
    "memory": None,
    "labels": {EVIL: EVIL},
    "capacity": {"slots": 3.0},
    "reserved": {},
}


def harmless(text: str) -> bool:
    """Whether a terminal shows it as it is, each of our lines as one line."""
    return "\nforged" not in text and all(one == "\n" or one.isprintable() for one in text)


@pytest.mark.runner(run=in_shell, forward=["capsys"])
async def test_no_command_writes_control_characters(
    shell: Shell, host: Host, /, capsys: Capture
) -> None:
    override_status(host, certificates={"problem": EVIL})
    await open_carts(host)
    assert await shell.run("kv", "put", EVIL, EVIL, "--text") == 0
    assert await shell.run("store", "put", "carts", EVIL, EVIL, "--text") == 0
    for words in (
        *(("kv", "list"), ("kv", "get", EVIL), ("store", "keys", "carts"), ("status",)),
        *(("store", "get", "carts", EVIL), ("kv", "list", "--json"), ("kv", "get", EVIL)),
    ):
        assert await shell.run(*words) == 0, words
        assert harmless(shell.out), words
    assert json.loads(shell.out) == EVIL
    assert await shell.run("kv", "watch", "--from-revision", "1", "--count", "1") == 0
    assert harmless(shell.out)
    assert await shell.run("kv", "get", f"no{EVIL}") == 1
    assert harmless(shell.err)


def test_no_table_takes_a_line_end_of_others_for_its_own() -> None:
    row = {EVIL: EVIL, "name": EVIL}
    body = {"agents": [dict.fromkeys(("name", "kind", "host", "status", "epoch"), EVIL)]}
    for text in (
        *(tables.things([row], ""), tables.problem({"detail": EVIL}), tables.event("delete", KEY)),
        *(agent_tables.pairs(row), agent_tables.rows([row], ""), store_tables.short(EVIL)),
        *(agent_tables.agents({**body, "more": False}), agent_tables.hosts([HOST])),
    ):
        assert harmless(lines(text)), text


def test_hosts_are_shown_as_their_settings_are_written() -> None:
    hosts = [{**HOST, "id": "b", "labels": {"zone": "eu"}}, {**HOST, "id": "c", "draining": True}]
    _, b, c = agent_tables.hosts(hosts).splitlines()
    assert b.split() == ["b", "2", "yes", "50%", "-", "zone=eu", "slots=3", "-"]
    assert c.split()[2] == "drained"


def test_ordinary_text_is_left_alone_and_json_keeps_its_meaning() -> None:
    for text in ("héllo wörld", "日本語", "🦊", "a\\b", "", "עברית"):
        assert lines(text) == line(text) == text
    shown = lines(json.dumps({EVIL: [EVIL, "\ud800"]}, ensure_ascii=False, indent=2))
    assert harmless(shown)
    assert json.loads(shown) == {EVIL: [EVIL, "\ud800"]}


@pytest.mark.parametrize("text", ["plain", "two words", EVIL, "it's\n", "back\\slash\t"])
def test_a_word_to_type_again_is_the_same_word_for_the_shell(text: str) -> None:
    assert harmless(word(text))
    said = subprocess.run(
        ["bash", "-c", f"printf %s {word(text)}"],
        capture_output=True,
        check=True,
        env={"LC_ALL": "C.UTF-8"},
    )
    assert said.stdout.decode() == text


def test_a_record_of_the_log_is_one_line_and_a_traceback_keeps_its_own() -> None:
    form = LogLines("%(levelname)s %(message)s")

    def record(error: BaseException | None) -> logging.LogRecord:
        info = None if error is None else (type(error), error, None)
        return logging.LogRecord("x", logging.WARNING, "x", 1, "key %s", (EVIL,), info)

    assert harmless(form.format(record(None)))
    assert form.format(record(None)).startswith(r"WARNING key k\u001b[2K")
    assert len(form.format(record(ValueError("no"))).splitlines()) == 2


def test_the_command_has_one_way_to_the_terminal() -> None:
    """`say` is the only one that prints."""
    found = {
        path.name
        for folder in ("cli", "operations/formatting")
        for path in (ROOT / "hosts" / folder).glob("*.py")
        if re.search(r"(?<!\w)print\(", path.read_text(encoding="utf-8"))
    }
    assert found == {"escaping.py"}
