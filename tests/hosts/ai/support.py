"""Code that is shared by the tests of this folder."""

from pydantic_ai.exceptions import ModelHTTPError
from pydantic_ai.messages import ModelResponse, TextPart
from pydantic_ai.models.function import DeltaToolCall, FunctionModel

import quorate
from quorate.ai import Chat, tools_of
from tests.hosts.ai.models import ASKED, PARROT, pay
from tests.hosts.runs.hosts import pause


class Till(quorate.Agent):
    async def pay(self, cents: int) -> int:
        """Pay so much."""
        if cents < 0:
            raise ValueError("no refunds")
        await pause(1)
        await self.state.put("sum", await self.total() + cents, consistency="strong")
        return await self.total()

    async def total(self) -> int:
        return await self.state.get("sum", default=0)


class Parrot(Chat):
    model = PARROT
    retry = 4
    tools = (tools_of(Till, "till:{chat}", "pay"),)


async def texts(chat):
    return [message.text for message in await chat.history()]


WINDOW_CHARS = 1000
LLAMA_CPP = "request (300 tokens) exceeds the available context size (256 tokens)"


def admit(messages):
    parts = [part for message in messages for part in message.parts]
    texts = [str(getattr(part, "content", "call")) for part in parts]
    kinds = [part.part_kind for part in parts]
    assert kinds.count("tool-call") == kinds.count("tool-return"), "a call has no result"
    if sum(map(len, texts)) > WINDOW_CHARS:
        raise ModelHTTPError(400, "small", {"message": LLAMA_CPP})
    ASKED.append(texts)
    return parts


async def summary(messages, info):
    admit(messages)
    return ModelResponse([TextPart("in short")])


async def streamed(messages, info):
    last = admit(messages)[-1]
    await pause(1)
    if last.part_kind == "user-prompt" and last.content.startswith("read "):
        yield {0: DeltaToolCall("pay", '{"cents": 5}')}
        yield {1: DeltaToolCall("read", f'{{"chars": {last.content[5:]}}}')}
    else:
        yield "ok"


async def read(chars: int) -> str:
    return "r" * chars


class Small(Chat):
    model = FunctionModel(summary, stream_function=streamed)
    tools = (pay, read)
