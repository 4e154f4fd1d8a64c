"""Code that is shared by `test_requests.py` and related tests."""

from contextlib import asynccontextmanager

from pydantic_ai.models.function import FunctionModel

import quorate
from quorate.ai import Chat, Reply
from quorate.hosts.runs import result_metadata
from tests.hosts.ai.models import streamed


class Stopping(FunctionModel):
    """Gives the question as its finish reason."""

    @asynccontextmanager
    async def request_stream(self, messages, *args, **kwargs):
        async with super().request_stream(messages, *args, **kwargs) as response:
            response.finish_reason = messages[-1].parts[-1].content
            yield response


class Advice(Chat):
    model = Stopping(stream_function=streamed)

    async def consult(self, text: str) -> Reply:
        return await self.agents.get(Advice, "other").say(text)

    @quorate.durable
    async def relay(self, text: str) -> Reply:
        other = self.agents.get(Advice, "other")
        replies = [
            await other.say(text),
            await (await self.agents.runs.start(other.say(text))),
            await quorate.step("ask", other.say, text),
            await quorate.step("turn", self.consult, text),
            await self.say(text),
        ]
        assert is_pair(await self.agents.get("other").say(text))
        assert is_pair(await quorate.step("untyped", lambda: other.say(text)))
        await quorate.receive("go")
        assert [reply.finish_reason for reply in replies] == [text] * 5, "a reason is lost"
        return replies[0]

    @quorate.durable
    async def padded(self, text: str) -> Reply:
        return await quorate.step("pad", pad, await self.say(text))


async def pad(reply: Reply) -> Reply:
    return result_metadata.with_note(reply._replace(output="x" * 1_100_000), reply.finish_reason)


def is_pair(answer, kind=tuple):
    return type(answer) is type(answer[1]) is kind and len(answer) == len(answer[1]) == 2
