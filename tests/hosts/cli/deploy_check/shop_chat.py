"""A chat for `quorate run check`, whose model calls a tool for every question."""

from pydantic_ai.models.function import DeltaToolCall, FunctionModel

import quorate.ai
from tests.hosts.cli.deploy_check.shop import Order


async def answer(messages, info):
    if messages[-1].parts[-1].part_kind == "tool-return":
        yield "Done."
    else:
        yield {0: DeltaToolCall("note", "{}")}


class Assistant(quorate.ai.Chat):
    model = FunctionModel(stream_function=answer)
    tools = (quorate.ai.tools_of(Order, "order", "note"),)
    ask_first = ("note",)
