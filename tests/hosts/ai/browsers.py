"""Small stand-ins for the JavaScript clients of the two protocols, which talk to an ASGI app."""

import json

import httpx


def frames_of(text):
    """The (event ID, event) pairs of a stream of server-sent events."""
    found = []
    for frame in text.split("\n\n"):
        fields = dict(line.split(": ", 1) for line in frame.splitlines())
        if data := fields.get("data"):
            found.append(
                (fields.get("id"), {"type": data} if data == "[DONE]" else json.loads(data))
            )
    return found


class Browser:
    def __init__(self, app, chat_id="one"):
        self.http = httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://app")
        self.id = chat_id

    async def post(self, body, **headers):
        return self.read(await self.http.post("/", json=body, headers=headers))

    async def resume(self, **headers):
        return self.read(await self.http.get(f"/{self.id}/stream", headers=headers))

    async def history(self):
        return (await self.http.get(f"/{self.id}/messages")).json()

    def read(self, response):
        assert response.status_code in (200, 204), response.text
        return frames_of(response.text) if response.status_code == 200 else None


class Vercel(Browser):
    protocol = "vercel-ai"

    def message(self, text, id_="m1", role="user", url=None):
        files = [{"type": "file", "mediaType": "image/png", "url": url}] if url else []
        return {"id": id_, "role": role, "parts": [{"type": "text", "text": text}, *files]}

    def body(self, *messages, decide=()):
        parts = [
            {"type": "tool-pay", "state": "approval-responded", "approval": {"id": id_, **how}}
            for id_, how in decide
        ]
        last = [{"id": "a", "role": "assistant", "parts": parts}] if decide else []
        return {"id": self.id, "trigger": "submit-message", "messages": [*messages, *last]}

    async def replace(self, question, action, request_id, last_seen=None):
        more = (
            {"messageId": question["id"]} if action == "edit" else {"trigger": "regenerate-message"}
        )
        more["lastSeenId"] = last_seen
        return await self.post(self.body(question) | more, **{"Idempotency-Key": request_id})

    def text(self, frames):
        steps = [""]
        for _, event in frames:
            if event["type"] == "start-step":
                steps.append("")
            elif event["type"] == "reset-step":
                steps[-1] = ""
            elif event["type"] == "text-delta":
                steps[-1] += event["delta"]
        return "".join(steps)

    def approvals(self, frames):
        return [event["approvalId"] for _, event in frames if "approvalId" in event]

    def error(self, frames):
        return next(event["errorText"] for _, event in frames if event["type"] == "error")


class AgUi(Browser):
    protocol = "ag-ui"

    def message(self, text, id_="m1", role="user", url=None):
        if url is None:
            return {"id": id_, "role": role, "content": text}
        source = {"type": "url", "value": url}
        if url.startswith("data:"):
            source = {"type": "data", "value": url.partition(",")[2], "mimeType": "image/png"}
        content = [{"type": "text", "text": text}, {"type": "image", "source": source}]
        return {"id": id_, "role": role, "content": content}

    def body(self, *messages, decide=()):
        resume = [{"interruptId": id_, "status": "resolved", "payload": how} for id_, how in decide]
        last = [self.message("", "a", "assistant")] if decide else []
        return {"threadId": self.id, "runId": "r", "messages": [*messages, *last], "resume": resume}

    async def replace(self, question, action, request_id, last_seen=None):
        props = {"regenerate": True, "lastSeenId": last_seen}
        more = {"runId": request_id, "forwardedProps": props}
        return await self.post(self.body(question) | more)

    def text(self, frames):
        texts = {}
        for _, event in frames:
            if event["type"] == "MESSAGES_SNAPSHOT":
                own = [one for one in event["messages"] if one["role"] == "assistant"]
                texts = {one["id"]: one.get("content", "") for one in own}
            elif event["type"] == "TEXT_MESSAGE_START":
                texts[event["messageId"]] = ""
            elif event["type"] == "TEXT_MESSAGE_CONTENT":
                texts[event["messageId"]] += event["delta"]
        return "".join(texts.values())

    def approvals(self, frames):
        return [one["id"] for one in frames[-1][1]["outcome"].get("interrupts", [])]

    def error(self, frames):
        assert frames[-1][1]["type"] == "RUN_ERROR"
        return frames[-1][1]["message"]
