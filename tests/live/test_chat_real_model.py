"""A chat answers from a real llama.cpp server on loopback while hosts die or restart.

Set QUORATE_SOAK=1, QUORATE_LLAMA_SERVER to the `llama-server` program, and QUORATE_LLAMA_MODEL to a
small GGUF file, such as SmolLM2-135M-Instruct.
"""

import asyncio
import os
import signal
import subprocess
from contextlib import contextmanager, suppress
from itertools import count
from urllib.request import urlopen

import pytest

import quorate
import quorate.ai
from quorate.core.wire.port_allocator import free_addresses
from tests.hosts.runs.hosts import standing
from tests.live.examples_support import wait_for
from tests.live.processes import SECRET, START_S, HostProcess, cluster, wait_for_leader

SERVER, MODEL = os.environ.get("QUORATE_LLAMA_SERVER"), os.environ.get("QUORATE_LLAMA_MODEL")
pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(
        not (os.environ.get("QUORATE_SOAK") and SERVER and MODEL),
        reason="needs QUORATE_SOAK, QUORATE_LLAMA_SERVER and QUORATE_LLAMA_MODEL",
    ),
]
TOKENS = 60


@contextmanager
def model_server(log):
    (address,) = free_addresses(1)
    words = ["-m", MODEL, "--host", "127.0.0.1", "--port", address.rpartition(":")[2]]

    def ready():
        with suppress(OSError), urlopen(f"http://{address}/health", timeout=5):
            return True

    with log.open("wb") as out:
        server = subprocess.Popen([SERVER, *words, "-c", "1024", "-t", "1"], stdout=out, stderr=out)
    try:
        wait_for(ready, "the model server")
        yield f"http://{address}/v1"
    finally:
        server.kill()
        server.wait()


def test_a_real_model_answers_across_a_killed_host(tmp_path, monkeypatch):
    args = {
        "model": "openai-chat:local",
        "model_settings": {"max_tokens": TOKENS, "extra_body": {"ignore_eos": True}},
    }

    async def scenario(hosts):
        admins = ",".join(host.admin for host in hosts.values())
        async with (
            asyncio.timeout(START_S),
            quorate.connect(admins, timeout=120) as client,
        ):
            chat = client.agents.get(quorate.ai.Chat, "chat", args=args)
            answer = chat.options(request_id="one", retry=20).say("Tell me a story about tea.")
            tokens = [await anext(answer) for _ in range(3)]
            victim = (await client.agents.whereis("chat")).host
            hosts[victim].stop(signal.SIGKILL)
            tokens += [token async for token in answer]
            reply = await answer
            print(f"killed {victim}: {tokens!r}\n{reply!r}")
            assert "".join(standing(tokens)) == reply.output
            assert reply.usage.output_tokens == TOKENS
            assert (await client.agents.whereis("chat")).host != victim
            assert [one.text for one in await chat.history()][1:] == [reply.output]
            assert (await chat.say("Go on.")).usage.input_tokens > reply.usage.input_tokens

    with model_server(tmp_path / "llama.log") as url:
        monkeypatch.setenv("OPENAI_BASE_URL", url)
        monkeypatch.setenv("OPENAI_API_KEY", "unused")
        options = ("--secret", SECRET, "--agents", "quorate.ai:Chat")
        with cluster(tmp_path, *"abc", auth=dict.fromkeys("abc", options)) as hosts:
            asyncio.run(scenario(hosts))
    requests = (tmp_path / "llama.log").read_text().count("processing task")
    assert requests >= 3, "the host should have been killed in the middle of the first answer"


def test_a_rolling_restart_takes_back_no_text(tmp_path, monkeypatch):
    args = {
        "model": "openai-chat:local",
        "model_settings": {"max_tokens": TOKENS, "extra_body": {"ignore_eos": True}},
    }
    replies = []

    def restart(hosts):
        for host_id, host in list(hosts.items()):
            assert host.stop() == 0
            words = host.process.args[host.process.args.index("--id") : -1]
            hosts[host_id] = HostProcess([*words, host.admin.rpartition("/")[2]], host.log)
            wait_for_leader(hosts)

    async def talk(client, number, began, is_over):
        for turn in count():
            chat = client.agents.get(quorate.ai.Chat, f"chat:{number}:{turn}", args=args)
            answer, tokens = chat.say("Tell me a story about tea."), []
            async for token in answer:
                tokens.append(token)
                began.set()
            replies.append(await answer)
            assert not any(isinstance(token, quorate.TakenBack) for token in tokens)
            assert "".join(tokens) == replies[-1].output
            if is_over.is_set():
                return

    async def scenario(hosts):
        admins = ",".join(host.admin for host in hosts.values())
        began, is_over = asyncio.Event(), asyncio.Event()
        async with quorate.connect(admins, timeout=120) as client, asyncio.TaskGroup() as tasks:
            for number in range(4):
                tasks.create_task(talk(client, number, began, is_over))
            await began.wait()
            await asyncio.to_thread(restart, hosts)
            is_over.set()

    with model_server(tmp_path / "llama.log") as url:
        monkeypatch.setenv("OPENAI_BASE_URL", url)
        monkeypatch.setenv("OPENAI_API_KEY", "unused")
        options = ("--secret", SECRET, "--agents", "quorate.ai:Chat")
        with cluster(tmp_path, *"abc", auth=dict.fromkeys("abc", options)) as hosts:
            asyncio.run(scenario(hosts))
    print(f"{len(replies)} answers; the last: {replies[-1]!r}")
    assert (tmp_path / "llama.log").read_text().count("processing task") == len(replies)
