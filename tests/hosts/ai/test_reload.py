"""A page that is reloaded at any moment ends up with the same messages as one that was not.

Each seed draws a conversation, and plays it through the real JavaScript clients. To run other
seeds, set `QUORATE_CHATS=100:200`.
"""

import asyncio
import os
from functools import partial
from itertools import count, zip_longest
from random import Random

import pytest

from quorate.ai import ChatApp
from quorate.hosts.ai.conversation import messages_of
from quorate.hosts.ai.partial_answer import STOPPED
from quorate.hosts.ai.question_ids import by_question
from quorate.hosts.ai.transcript import Transcript
from quorate.hosts.ai.web import history_messages
from quorate.hosts.ai.web.protocol import SseId
from quorate.hosts.ai.web.writer import Writer
from tests.hosts.ai import drawn_answers, npm_pages
from tests.hosts.ai.drawn_answers import SCRIPTS, SECRET, draw_question, plain_question
from tests.hosts.runs.hosts import one_on_b, pause
from tests.scenarios import run_scenario

pytestmark = pytest.mark.slow

DEFAULT_SEEDS = "0:200" if os.environ.get("QUORATE_SOAK") else "0:3"
SEEDS = range(*map(int, os.environ.get("QUORATE_CHATS", DEFAULT_SEEDS).split(":")))
CHATS = (*[drawn_answers.TextChat] * 2, drawn_answers.ToolOutputChat, drawn_answers.PromptedChat)
ACTIONS = 4
ARRIVAL_S = 1.0
"""The time within which a question with large files must appear in `/messages`."""
ABSENT = "<absent>"


@pytest.fixture(scope="module")
def node():
    with npm_pages.node_process() as process:
        yield process


def differences(live, reloaded, path="messages"):
    """Yield a line for each place in which two JSON values differ."""
    if isinstance(live, dict) and isinstance(reloaded, dict):
        path += f"<{live['type']}>" if "type" in live else ""
        if live.get("type") == reloaded.get("type"):
            for key in live | reloaded:
                if key == "id" and "approved" in live:  # the token of a request that is over
                    continue
                values = live.get(key, ABSENT), reloaded.get(key, ABSENT)
                yield from differences(*values, f"{path}.{key}")
            return
    if isinstance(live, list) and isinstance(reloaded, list):
        for index, values in enumerate(zip_longest(live, reloaded, fillvalue=ABSENT)):
            yield from differences(*values, f"{path}[{index}]")
    elif live != reloaded:
        yield f"{path}: live {live!r:.200}, reloaded {reloaded!r:.200}"


class User:
    """Acts at random in one tab, and compares that tab with others that load the chat."""

    def __init__(self, random, new_page):
        self.random = random
        self.new_page = new_page

    async def converse(self):
        self.page = await self.load()
        for _ in range(ACTIONS):
            questions = [
                message["id"] for message in self.page.messages if message["role"] == "user"
            ]
            action = (
                self.random.choice(["ask", "ask", "edit", "regenerate"]) if questions else "ask"
            )
            targets = questions + questions[-1:] * 2
            if action == "regenerate":
                went_wrong = await self.answer("regenerate", question=self.random.choice(targets))
            else:
                edit = {"replaces": self.random.choice(targets)} if action == "edit" else {}
                went_wrong = await self.answer("ask", **draw_question(self.random), **edit)
            if went_wrong:
                await self.ask_plainly()

    async def answer(self, action, **args):
        """Act, and decide on approvals until the answer ends. Return whether it ended early."""
        while True:
            stop_s = self.moment() if self.random.random() < 0.2 else None
            print(f"{action} {args!r:.300}, stop after {stop_s} s")
            was_stopped, other_page = await self.watch(action, args, stop_s)
            if action == "regenerate" and self.page.responses[0].status_code == 409:
                # An answer whose tools ran cannot always be repeated. The page has removed it.
                assert "send a new message" in self.page.responses[0].text
                self.page = await self.load()
                return True
            self.check(self.page)
            error = self.page.error
            if self.page.approvals and (was_stopped or self.random.random() < 0.1):
                print("stop while a call waits")
                await self.stop()
                self.page = await self.load()  # no stream is open that could tell the page
                assert not self.page.approvals, "a stopped answer still asks for approval"
                return True
            pages = [self.page, await self.load(), other_page]
            self.compare(pages[1], "after the response")
            self.compare(other_page, "during the response")
            self.page = self.random.choice(pages)
            if not self.page.approvals:
                return was_stopped or error is not None
            choices = [{"approved": True}] * 2 + [{"approved": False, "reason": "too much"}]
            decisions = [{"id": id_, **self.random.choice(choices)} for id_ in self.page.approvals]
            action, args = "decide", {"decisions": decisions}

    async def watch(self, action, args, stop_s):
        """Act, while another tab loads. Return whether a stop was sent, and the other tab."""
        before = (await self.page.http.get("/one/messages")).json()
        acting = asyncio.ensure_future(self.page.act(action, **args))

        async def stop_later():
            if stop_s is None or (await asyncio.wait([acting], timeout=stop_s))[0]:
                return False
            await self.stop()
            return True

        async def load_later(seconds):
            print(f"another tab loads after {seconds} s")
            await pause(seconds)
            page = await self.load()
            # A tab cannot know of a request that has not arrived. It gets an event from `/changes`.
            while action != "decide" and page.responses[0].json() == before and seconds < ARRIVAL_S:
                seconds += 0.02
                await pause(0.02)
                page = await self.load()
            return page

        _, *results = await asyncio.gather(acting, stop_later(), load_later(self.moment()))
        assert self.page.responses, f"the client sent no request for {action}"
        return results

    async def ask_plainly(self):
        question = plain_question()
        print("a plain question")
        self.check(await self.page.act("ask", **question))
        assert self.page.error is None, f"a plain question failed: {self.page.error}"
        assert f"done{question['text']}" in self.page.responses[0].text
        self.compare(await self.load(), "after a plain question")

    def moment(self):
        return round(self.random.uniform(0, self.random.choice([0.05, 0.5, 1.5, 3])), 3)

    async def stop(self):
        assert (await self.page.http.delete("/one/stream")).status_code == 204

    async def load(self):
        return self.check(await self.new_page().act("load"))

    def check(self, page):
        for response in page.responses:
            assert response.is_success, f"status {response.status_code}: {response.text}"
            assert SECRET not in response.text, f"{response.url.path} reveals a secret"
        is_from_server = page.error is None or page.error.startswith("The answer ")
        assert is_from_server, f"the client failed: {page.error:.300}"
        return page

    def compare(self, reloaded, when):
        # A response that asks for approval has ended, so it lacks what a parallel call does later.
        pages = self.page, reloaded
        if len({SseId.parse(id_).start for page in pages for id_ in page.approvals}) > 1:
            return
        lines = list(differences(self.page.messages, reloaded.messages))
        lines += differences(self.page.approvals, reloaded.approvals, "approvals")
        assert not lines, "\n".join([f"a page that loaded {when} differs:", *lines[:12]])


async def converse(node, protocol, seed, cls=None, play=lambda user, host: user.converse()):
    random = Random(seed)
    cls = cls or random.choice(CHATS)
    numbers = count()
    SCRIPTS.clear()
    npm_pages.send(node, action="reset")
    async with one_on_b(cls) as (cluster, _):

        def new_page():
            agents = cluster.hosts[random.choice("abc")].agents
            app = ChatApp(lambda _, id_: agents.get(cls, id_), protocol=protocol)
            return npm_pages.Page(node, f"tab{next(numbers)}", app, protocol)

        try:
            await play(User(random, new_page), cluster.hosts["a"])
        finally:
            print(cls.__name__, *(f"{key}: {script}" for key, script in SCRIPTS.items()), sep="\n")


@pytest.mark.heavy_if(lambda seed: seed == 2)
@pytest.mark.heavy_combinations
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("protocol", ["vercel-ai", "ag-ui"])
def test_a_reloaded_page_equals_the_live_one(node, protocol, seed):
    run_scenario(converse(node, protocol, seed))


def test_an_approval_stays_with_its_call_if_a_specialist_reuses_the_id(node):
    run_scenario(converse(node, "vercel-ai", 248))


async def stop_ever_later(monkeypatch, user, host):
    """Cancel each answer a little longer after its storing has begun, until that is too late."""
    clear_draft, storing = Transcript.clear_draft, asyncio.Queue()

    async def slowly(transcript, successor=None):
        if successor and "unfinished" not in successor:
            storing.put_nowait(next(by_question(messages_of(successor)))[0])
            await pause(0.08)
        return await clear_draft(transcript, successor)

    monkeypatch.setattr(Transcript, "clear_draft", slowly)
    user.page, is_whole = await user.load(), []
    for delay_s in count(0, 0.004):
        asking = asyncio.ensure_future(user.page.act("ask", **plain_question()))
        run = host.runs.get(await storing.get())
        await pause(delay_s)
        await run.cancel()
        user.check(await asking)
        user.compare(await user.load(), f"after a stop at {delay_s} s")
        if run.status == "done":
            break
        is_whole.append(STOPPED not in str(user.page.messages[-1]))
    assert set(is_whole) == {False, True}, "stops must arrive before and after the commit"


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("cls", CHATS[1:])
@pytest.mark.parametrize("protocol", ["vercel-ai", "ag-ui"])
def test_a_stop_that_comes_too_late_leaves_the_answer_whole(node, protocol, cls, monkeypatch):
    run_scenario(converse(node, protocol, 0, cls, partial(stop_ever_later, monkeypatch)))


def test_a_late_stop_that_only_the_live_page_shows_is_noticed(node, monkeypatch):
    monkeypatch.setattr(Writer, "has_last_response", False)
    with pytest.raises(AssertionError, match="differs"):
        test_a_stop_that_comes_too_late_leaves_the_answer_whole(
            node, "vercel-ai", CHATS[0], monkeypatch
        )


def test_a_history_that_loses_a_message_is_noticed(node, monkeypatch):
    render = history_messages.render

    async def without_first_message(*args, **kwargs):
        return (await render(*args, **kwargs))[1:]

    monkeypatch.setattr(history_messages, "render", without_first_message)
    with pytest.raises(AssertionError, match="differs"):
        run_scenario(converse(node, "vercel-ai", 0))
