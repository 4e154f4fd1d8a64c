"""Draws random questions and answers, and has chats whose model plays those answers."""

import json
import re
from base64 import b64encode
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

from pydantic import BaseModel
from pydantic_ai import BinaryContent, ModelRetry, PromptedOutput, Tool, ToolReturn
from pydantic_ai.exceptions import ModelHTTPError, ToolFailed
from pydantic_ai.messages import Citation, ModelResponse, TextPart, WebCitationSource
from pydantic_ai.models.function import DeltaThinkingPart, DeltaToolCall, FunctionModel
from pydantic_ai.ui.vercel_ai.response_types import DataChunk, SourceDocumentChunk, SourceUrlChunk

from quorate import ai
from tests.hosts.runs.hosts import pause

SECRET = "s3cret"
"""No page may get this string."""
FILTERED = "forbidden-words"
"""The model refuses every request that contains this string."""
PNG = b"\x89PNG\r\n\x1a\n"
CHUNK_S = 0.1
SCRIPTS = {}
"""The responses to each question, by the key in its text."""


@dataclass
class Response:
    """One response of the model. The last one of a script also has the output."""

    text: str = ""
    thinking: bool = False
    calls: list = field(default_factory=list)
    """The tool, JSON arguments and ID of each call."""
    output: str = ""
    """ "valid", "invalid" or empty."""
    outages: list = field(default_factory=list)
    """For each of the next attempts, the number of chunks after which it fails with status 503."""
    refused_after: int | None = None
    """The number of chunks after which every attempt fails with status 400."""


# --- tools ----------------------------------------------------------------------------------------


async def wait(seconds: float) -> dict:
    await pause(seconds)
    return {"waited": seconds, "note": None}


async def nothing() -> None:
    pass


async def fail() -> str:
    raise ToolFailed("out of stock")


async def crash() -> str:
    raise RuntimeError(SECRET)


async def picky() -> str:
    raise ModelRetry("try another way")


async def table(size: int) -> dict:
    return {"rows": [{"id": number, "text": "é" * 500} for number in range(size // 1000)]}


async def essay(size: int) -> str:
    return "word " * (size // 5)


async def photo(size: int) -> BinaryContent:
    return BinaryContent(PNG + bytes(size), media_type="image/png")


async def chart() -> ToolReturn:
    return ToolReturn("drawn", content=["The chart:", BinaryContent(PNG, media_type="image/png")])


async def search(topic: str) -> ToolReturn:
    chunks = [
        SourceUrlChunk(source_id=topic, url=f"/handbook/{topic}", title=topic),
        SourceDocumentChunk(source_id=f"{topic}.pdf", media_type="application/pdf", title=topic),
        DataChunk(type="data-card", data={"topic": topic}),
        DataChunk(type="data-status", id="status", data=topic),
        DataChunk(type="data-toast", data=topic, transient=True),
    ]
    return ToolReturn(f"about {topic}", metadata=chunks)


async def secret() -> str:
    return SECRET


async def filtered() -> str:
    return FILTERED


async def pay(cents: int) -> str:
    await pause(0.2)
    return f"receipt-{cents}"


TOOLS = (
    *(wait, nothing, fail, crash, picky, table, essay, photo, chart, search, filtered, pay),
    Tool(secret, name="redacted", ui_visibility="redacted"),
    Tool(secret, name="private", ui_visibility="private"),
)


# --- the model ------------------------------------------------------------------------------------


def next_response(messages):
    """Return the key of the current question, and the response that its script has next."""
    count = 0
    for message in reversed(messages):
        count += message.kind == "response"
        for part in reversed(message.parts):
            if part.part_kind == "user-prompt" and (keys := re.findall(r"#\w+", text_of(part))):
                script = SCRIPTS[keys[-1]]
                return keys[-1], script[min(count, len(script) - 1)]
    raise AssertionError("the model got no question")


def text_of(part):
    content = getattr(part, "content", "")
    items = content if isinstance(content, list) else [content]
    return " ".join(str(getattr(item, "data", item))[:20_000] for item in items)


def chunks_of(key, response, info):
    calls, text = response.calls, response.text
    if response.output:
        value = json.dumps(
            {"title": f"done{key}", "stars": 5 if response.output == "valid" else []}
        )
        if info.output_tools:
            calls = [(info.output_tools[0].name, value, None)]
        elif info.model_request_parameters.output_mode == "prompted":
            text = value
        else:
            text = f"{text} done{key}"
    if response.thinking:
        yield {"thinking": DeltaThinkingPart(content="Let me ")}
        yield {"thinking": DeltaThinkingPart(content="think.", signature="signed")}
    if response.outages and not text.startswith("{"):
        yield f"Attempt {len(response.outages)}. "
    yield from re.findall(r"\s*\S+", text)
    for index, (tool, args, call_id) in enumerate(calls):
        yield {index: DeltaToolCall(tool, tool_call_id=call_id)}
        yield {index: DeltaToolCall(json_args=args[: len(args) // 2])}
        yield {index: DeltaToolCall(json_args=args[len(args) // 2 :])}


async def play(messages, info):
    await pause(CHUNK_S)
    if any(FILTERED in text_of(part) for message in messages for part in message.parts):
        raise ModelHTTPError(400, "drawn", {"message": f"blocked by policy {SECRET}"})
    key, response = next_response(messages)
    chunks = list(chunks_of(key, response, info))
    status, count = 400, response.refused_after
    if response.outages:
        status, count = 503, response.outages.pop()
    for chunk in chunks[:count]:
        yield chunk
        await pause(CHUNK_S)
    if count is not None:
        raise ModelHTTPError(status, "drawn", {"message": SECRET})


async def summarise(messages, info):
    return ModelResponse([TextPart("in short")])


class CitingModel(FunctionModel):
    """Adds citations, which a `FunctionModel` cannot stream."""

    @asynccontextmanager
    async def request_stream(self, messages, *args, **kwargs):
        async with super().request_stream(messages, *args, **kwargs) as stream:
            map_item = stream._map_item

            def with_citation(item):
                if item != " [1]":
                    return map_item(item)
                citations = [Citation([WebCitationSource("/cited", title="Cited")])]
                return stream._parts_manager.handle_text_delta(
                    vendor_part_id="content", content=item, citations=citations
                )

            stream._map_item = with_citation
            yield stream


class Review(BaseModel):
    title: str
    stars: int


class Expert(ai.Chat):
    """Answers hard questions."""

    model = CitingModel(summarise, stream_function=play)
    tools = TOOLS
    ask_first = ("pay",)


class TextChat(Expert):
    tools = (*TOOLS, ai.specialist(Expert, "expert"))


class ToolOutputChat(TextChat):
    output = Review


class PromptedChat(TextChat):
    output = PromptedOutput(Review)


# --- drawing --------------------------------------------------------------------------------------


def new_script(responses):
    key = f"#q{len(SCRIPTS)}"
    SCRIPTS[key] = responses
    return key


def plain_question():
    return {"text": new_script([Response("Plain.", output="valid")]), "files": []}


def draw_question(random):
    """Return the arguments of a page's `ask`, for a question with a new script."""
    padding = " and so on" * random.choice([0, 0, 0, 300])
    question = {"text": f"{draw_script(random)} Grüße\n{padding}?", "files": []}
    for number in range(random.choice([0, 0, 0, 1, 2])):
        name, media_type, data = random.choices(
            [
                ("notes.txt", "text/plain", b"some notes"),
                ("Bericht März.pdf", "application/pdf", b"%PDF-1.7"),
                ("icon.png", "image/png", PNG),
                ("refused.csv", "text/csv", FILTERED.encode()),
                ("photo.png", "image/png", PNG + bytes(2_500_000)),
            ],
            [4, 4, 4, 2, 1],
        )[0]
        file = {"name": f"{number} {name}", "type": media_type, "data": b64encode(data).decode()}
        question["files"].append(file)
    if random.random() < 0.3:
        question["metadata"] = {"sentAt": random.randrange(1000), "tags": ["a", {"b": None}]}
    return question


def draw_script(random, *, is_specialist=False):
    responses = []
    reuses_ids = random.random() < 0.3
    for _ in range(random.choice([0, 1, 1, 2])):
        calls = [
            (*draw_call(random, is_specialist), f"call_{index}" if reuses_ids else None)
            for index in range(random.choice([1, 1, 2, 3]))
        ]
        responses.append(Response(random.choice(["", "Let me see."]), calls=calls))
    if random.random() < 0.3:
        responses.append(Response(output="invalid"))  # a chat with text output ends here
    responses.append(Response(random.choice(["So:", "It is 🍵, I hear."]), output="valid"))
    for response in responses:
        response.thinking = random.random() < 0.3
        if response.text and random.random() < 0.3:
            response.text += " [1]"
        if random.random() < 0.2:
            response.outages = [random.randrange(8) for _ in range(random.choice([1, 1, 2]))]
        if random.random() < 0.07:
            response.refused_after = random.randrange(6)
    return new_script(responses)


def draw_call(random, is_specialist):
    size = random.choices([70_000, 300_000, 2_000_000], [6, 2, 1])[0]
    weighted_calls = [
        (4, "wait", {"seconds": random.choice([0, 0.3, 1])}),
        (1, "wait", {"seconds": "soon"}),
        (1, "wait", '{"seconds": '),
        (1, "unknown", {}),
        (3, "search", {"topic": random.choice(["tea", "rice"])}),
        (4, "pay", {"cents": random.randrange(3)}),
        (1, "table", {"size": size}),
        (1, "essay", {"size": size}),
        (1, "photo", {"size": random.choice([10, size])}),
        (0 if is_specialist else 4, "expert", None),
        *((1, tool, {}) for tool in ("nothing", "fail", "crash", "picky", "chart", "filtered")),
        *((1, tool, {}) for tool in ("redacted", "private")),
    ]
    _, tool, args = random.choices(weighted_calls, [call[0] for call in weighted_calls])[0]
    if tool == "expert":
        args = {"task": draw_script(random, is_specialist=True)}
    return tool, args if isinstance(args, str) else json.dumps(args)
