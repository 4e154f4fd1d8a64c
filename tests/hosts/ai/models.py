"""A fake model that follows the instructions in its prompt and records its requests."""

import json

from pydantic_ai.messages import ModelResponse, TextPart, ToolCallPart, ToolReturnPart
from pydantic_ai.models.function import DeltaToolCall, FunctionModel

from tests.hosts.runs.hosts import pause

ASKED = []
"""The text of each part of each request."""
PAID = []


async def pay(cents: int) -> str:
    PAID.append(cents)
    return f"receipt-{cents}"


def parts_for(messages):
    """ "call add {...};call pay {...}" calls tools; anything else is repeated."""
    ASKED.append([str(getattr(p, "content", "call")) for m in messages for p in m.parts])
    last = messages[-1].parts
    if isinstance(last[-1], ToolReturnPart):
        return [TextPart("got " + " and ".join(str(part.content) for part in last))]
    said = last[-1].content
    if said == "fail":
        raise RuntimeError("the model is down")
    if not said.startswith("call "):
        return [TextPart("in short" if said.startswith(("user:", "earlier:")) else f"re {said}")]
    calls = [one.split(" ", 2) for one in said.split(";")]
    return [ToolCallPart(name, json.loads(args)) for _, name, args in calls]


async def whole(messages, info):
    parts = parts_for(messages)
    await pause(0.1 * len(ASKED[-1][0]))
    return ModelResponse(parts)


async def streamed(messages, info):
    for index, part in enumerate(parts_for(messages)):
        if isinstance(part, ToolCallPart):
            yield {index: DeltaToolCall(part.tool_name, part.args_as_json_str())}
            continue
        for at, word in enumerate(part.content.split(" ")):
            await pause(0.1)
            yield f" {word}" if at else word


PARROT = FunctionModel(whole, stream_function=streamed)
