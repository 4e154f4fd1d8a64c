"""Chats on three processes. An answer continues even if its host is killed.

    python examples/chat/run.py                                       # no key, no network
    python examples/chat/run.py --refund                              # each answer needs approval
    python examples/chat/run.py --model anthropic:claude-sonnet-5-5

Open one of the printed addresses, ask a question, and run the `kill -9` command shown in the
browser. A killed process is restarted. A second tab follows the chat, at any of the addresses.
Conversations are stored in `data/`. The example needs the extras `ai` and `examples`.
"""

import argparse
import asyncio
import itertools
import os
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any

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


def script_refund(stand_in: quorate.ai.StandIn, body: dict[str, Any]) -> None:
    """Choose the response from the request alone, since a kill makes the chat repeat a request."""
    is_billing = any(tool["name"] == "refund" for tool in body["tools"])
    last = body["messages"][-1]["content"][-1]
    if last["type"] == "tool_result":
        is_refunded = "refunded 250" in str(last["content"])
        who = "I" if is_billing else "Billing"
        stand_in.then(f"{who} refunded 250 cents." if is_refunded else f"{who} made no refund.")
    elif is_billing:
        stand_in.then(tool=("refund", {"cents": 250}))
    else:
        stand_in.then("I will ask billing.", tool=("billing", {"task": "Refund 250 cents."}))


async def main(args: argparse.Namespace) -> None:
    numbers = itertools.count(1)  # each text differs, so that a repeated request shows

    def script(request: Any) -> None:
        if args.refund:
            script_refund(stand_in, request.body)
        else:
            stand_in.then(f"This is answer {next(numbers)}. {SLOW_TEXT}")

    stand_in = quorate.ai.StandIn(pause_s=0.25, on_request=script)
    async with stand_in, asyncio.TaskGroup() as processes:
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
