"""A stand-in for the browser's `EventSource`, which follows a chat."""

import asyncio
import re

from quorate import ai
from tests.hosts.runs.hosts import pause


class EventSource:
    """Reconnects as a browser does. `httpx.ASGITransport` would wait for the end of a response."""

    def __init__(self, host, cls, chat_id):
        self.app = ai.ChatApp(lambda _, id_: host.agents.get(cls, id_), protocol="vercel-ai")
        self.path = f"/{chat_id}/changes"
        self.ids = []
        self.closed = asyncio.Event()
        self._checked = 0

    async def run(self):
        while not self.closed.is_set():
            await self.connect()
            await pause(0.25)

    async def connect(self):
        async def receive():
            await self.closed.wait()
            return {"type": "http.disconnect"}

        async def send(message):
            assert message.get("status", 200) == 200
            self.ids += re.findall(rb"id: (\w+)\ndata: ", message.get("body", b""))

        headers = [(b"last-event-id", id_) for id_ in self.ids[-1:]]
        scope = {"type": "http", "method": "GET", "path": self.path, "headers": headers}
        await self.app(scope, receive, send)

    async def count_within(self, seconds):
        """Wait, and return the number of events since the last call."""
        await pause(seconds)
        count = len(self.ids) - self._checked
        self._checked = len(self.ids)
        return count
