"""Every command reads `-` and piped input in the same way, and never drops it silently."""

import asyncio
import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from quorate import Host
from quorate.hosts.cli.standard_input import INPUT_CHARS_MAX
from tests.hosts.cli.support import Capture, Shell, in_shell

pytestmark = [pytest.mark.processes, pytest.mark.runner(run=in_shell, forward=["capsys"])]

Pipe = Callable[[bytes], None]


@pytest.fixture
def pipe(monkeypatch: pytest.MonkeyPatch) -> Iterator[Pipe]:
    """Return a function that makes standard input a pipe with the given bytes."""
    with ExitStack() as files:

        def fill(data: bytes) -> None:
            reader, writer = os.pipe()
            os.write(writer, data)
            os.close(writer)
            monkeypatch.setattr("sys.stdin", files.enter_context(os.fdopen(reader)))

        yield fill


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
async def test_values_are_read_with_or_without_a_byte_order_mark(
    shell: Shell, host: Host, /, capsys: Capture, pipe: Pipe, encoding: str
) -> None:
    pipe("Köln\r\n".encode(encoding))
    assert await shell.run("kv", "put", "k", "-", "--text") == 0
    assert await host.kv.get("k") == "Köln\r\n"
    for words, text, values in (
        (["put", "q", "-"], '[\r\n"ö"]\r\n', [["ö"]]),
        (["put-many", "q"], '1\r\n\r\n"ö"\r\n', [1, "ö"]),
        (["put-many", "q", "0", "-"], "10\n20", [0, 10, 20]),
    ):
        pipe(text.encode(encoding))
        assert await shell.run("queue", *words) == 0, shell.err
        for id_, value in zip(shell.out.split(), values, strict=True):
            assert await shell.run("queue", "get", "q", id_, "--json") == 0
            assert json.loads(shell.out)["value"] == value


async def test_input_that_cannot_be_used_is_refused(
    shell: Shell, host: Host, /, capsys: Capture, pipe: Pipe
) -> None:
    for words, data, why in (
        ("kv put k - --text", "Köln".encode("cp1252"), "standard input is not UTF-8"),
        ("kv put k -", "12".encode("utf-16"), "not UTF-8"),
        ("kv put k - --text", "Łukasz".encode("utf-16-le"), "not UTF-8"),
        ("agent call a add - -", b"1", "only one value"),
    ):
        pipe(data)
        assert await shell.run(*words.split()) == 2
        assert why in shell.err


async def test_no_values_are_no_jobs_without_a_pipe(
    shell: Shell, host: Host, /, capsys: Capture, monkeypatch: Any
) -> None:
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    assert await shell.run("queue", "put-many", "q") == 0, shell.err


@pytest.mark.parametrize(
    ("words", "code"), [("agent call a ping", 1), ("topic publish t s", 0), ("run send r name", 1)]
)
async def test_a_command_without_a_value_leaves_the_input_of_a_script(
    shell: Shell, host: Host, /, capsys: Capture, pipe: Pipe, words: str, code: int
) -> None:
    pipe(b"")
    assert await shell.run(*words.split()) == code
    assert "piped input" not in shell.err
    pipe(b"next\n")
    assert await shell.run(*words.split()) == code
    assert "piped input is not read: pass -" in shell.err
    assert await shell.run("kv", "put", "k", "-", "--text") == 0
    assert await host.kv.get("k") == "next\n"


async def test_oversized_input_and_names_are_refused_with_their_reason(
    shell: Shell, host: Host, /, capsys: Capture, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    (path := tmp_path / "input").write_bytes(b"1\n" * INPUT_CHARS_MAX)
    for words in (("kv", "put", "k", "-"), ("queue", "put-many", "q", "-")):
        with path.open() as file:
            monkeypatch.setattr("sys.stdin", file)
            assert await shell.run(*words, "--json") == 2
            assert json.loads(shell.err)["title"] == "Limit exceeded"
            assert os.lseek(file.fileno(), 0, os.SEEK_CUR) < 1.1 * INPUT_CHARS_MAX
    for words in (("get", "k" * 20_000), ("put", "k", "1", "--request-id", "é" * 9000)):
        assert await shell.run("kv", *words, "--json") == 2
        assert json.loads(shell.err)["title"] == "Limit exceeded"


async def test_output_is_utf8_in_another_locale(
    shell: Shell, host: Host, /, capsys: Capture
) -> None:
    await host.kv.put("k", "Zürich 東京")
    command = [sys.executable, "-m", "quorate", "kv", "get", "k", "--admin", shell.address]
    latin = os.environ | {"PYTHONIOENCODING": "latin-1"}
    output = await asyncio.to_thread(subprocess.check_output, command, env=latin)
    assert "Zürich 東京".encode() in output


async def test_a_negative_delay_means_now(shell: Shell, host: Host, /, capsys: Capture) -> None:
    assert await shell.run("queue", "put", "q", "1", "--delay", "-0.5") == 0
    assert (await anext(host.queue("q").take(wait=False))).value == 1
