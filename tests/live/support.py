"""Code that is shared by the tests of this folder."""

import asyncio
import os
from contextlib import asynccontextmanager
from pathlib import Path

import quorate
from tests.live.examples_support import MAX_WAIT_S

MODEL = "anthropic:stand-in"
PATIENT = {"agent_lease_s": 120, "timeout_s": 60}
"""These tests count requests, and a host that loses its lease on a busy machine repeats one."""


@asynccontextmanager
async def host_and_provider(folder, monkeypatch):
    async with asyncio.timeout(MAX_WAIT_S), quorate.ai.StandIn() as provider:
        for name, value in provider.environment.items():
            monkeypatch.setenv(name, value)
        async with quorate.Host.open(folder / "a", admin="127.0.0.1:0", **PATIENT) as host:
            yield host, provider


SHOTS = os.environ.get("QUORATE_SHOTS")
DESK, PHONE = {"width": 1280, "height": 800}, {"width": 375, "height": 700}


class Reader:
    def __init__(self, page):
        self.page, self.agrees = page, True
        self.questions, self.requests = [], []
        page.on("dialog", self._answer)
        page.on("request", lambda request: self.requests.append(request))

    async def _answer(self, question):
        self.questions.append(question.message)
        await (question.accept() if self.agrees else question.dismiss())

    async def sees(self, where, text):
        await self.page.locator(where, has_text=text).first.wait_for()

    async def presses(self, where, text):
        """By the keyboard."""
        await self.page.locator(where, has_text=text).first.press("Enter")

    async def signs_in(self, token):
        await self.page.fill("#token", token)
        await self.page.press("#token", "Enter")

    async def orders(self, where, label, done):
        """Retry if an election intervened."""
        while not done():
            buttons = self.page.locator(f"{where} button:text-is('{label}')")
            await buttons.evaluate_all("found => found[0]?.click()")  # it may be gone by now
            await self.page.wait_for_selector("#outcome .active", state="detached")
            await asyncio.sleep(0.5)

    async def looks(self, scene):
        page = self.page
        text, width = await page.evaluate("[document.body.innerText, document.body.scrollWidth]")
        assert not [word for word in ("undefined", "NaN", "[object") if word in text], text
        assert width <= PHONE["width"], scene
        for size, scheme in ((DESK, "light"), (DESK, "dark"), (PHONE, "dark"), (PHONE, "light")):
            if SHOTS:
                await page.set_viewport_size(size)
                await page.emulate_media(color_scheme=scheme)
                name = f"{scene}-{size['width']}-{scheme}.png"
                await page.screenshot(path=Path(SHOTS, name), full_page=True)
