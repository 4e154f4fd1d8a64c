"""Chats on three processes. An answer continues even if its host is killed.

    python examples/chat/run.py                                       # no key, no network
    python examples/chat/run.py --refund                              # the first answer delegates
    python examples/chat/run.py --model anthropic:claude-sonnet-5-5

Open one of the printed addresses, ask a question, and run the `kill -9` command shown in the
browser. A killed process is restarted. A second tab follows the chat, at any of the addresses.
Conversations are stored in `data/`. The example needs the extras `ai` and `examples`.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import sys
from contextlib import suppress
from pathlib import Path

import quorate
import quorate.ai

APP = Path(__file__).with_name("app.py")
SLOW_TEXT = (
    "I am a stand-in for a model, and I write slowly, so that you can press Stop or kill my chat's "
    "host. After a kill, another host asks me again, and my next answer replaces this text."
)


async def keep_running(words: list[str], environment: dict[str, str]) -> None:
    while True:
        process = await asyncio.create_subprocess_exec(sys.executable, APP, *words, env=environment)
        try:
            if await process.wait() >= 0:  # it was not killed
                return
        finally:
            with suppress(ProcessLookupError):
                process.kill()
            await process.wait()
        await asyncio.sleep(10)


async def main(args: argparse.Namespace) -> None:
    async with quorate.ai.StandIn(pause_s=0.25) as stand_in, asyncio.TaskGroup() as processes:
        if args.refund:
            stand_in.then("I will ask billing.", tool=("billing", {"task": "Refund 250 cents."}))
            stand_in.then(tool=("refund", {"cents": 250}))
            stand_in.then("The request is closed.").then("Billing has closed your request.")
        for number in range(1, 10_000):  # each text differs, so that a repeated request shows
            stand_in.then(f"This is answer {number}. {SLOW_TEXT}")
        environment = {**os.environ, **({} if args.model else stand_in.environment)}
        for host, port in zip("abc", args.ports, strict=True):
            words = [host, args.peers, args.model or "anthropic:stand-in", port]
            processes.create_task(keep_running(words, environment))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="Chats on three processes.")
    parser.add_argument("--model", help="the model to use (default: a local mock model)")
    parser.add_argument("--refund", action="store_true", help="the mock model asks a specialist")
    parser.add_argument("--ports", nargs=3, default=["8081", "8082", "8083"])
    parser.add_argument("--peers", default="a=127.0.0.1:7401,b=127.0.0.1:7402,c=127.0.0.1:7403")
    quorate.run(main(parser.parse_args()))
