"""No request erases what its page has not shown, and a stop is never too early."""

import asyncio

import pytest

from quorate.ai import ChatApp
from quorate.hosts.ai.partial_answer import STOPPED
from quorate.hosts.ai.web import answer_runs
from tests.async_tests import run_test
from tests.hosts.ai.browsers import AgUi, Vercel
from tests.hosts.ai.support import texts
from tests.hosts.ai.web_support import Parrot, served
from tests.hosts.runs.hosts import pause

pytestmark = pytest.mark.slow

both_protocols = pytest.mark.parametrize("kind", [Vercel, AgUi])


async def questions(chat):
    return [message.text for message in await chat.history() if message.role == "user"]


async def is_refused(request):
    try:
        await request
    except AssertionError as error:
        assert "newer messages" in str(error)
        return True
    return False


async def test_regenerate_without_a_message_id_means_the_last_answer():
    async with served(Vercel) as (_, chat, browser):
        laptop, phone = browser(), browser("c")
        first = laptop.message("a")
        await laptop.post(laptop.body(first))
        await phone.post(phone.body(phone.message("b", "m2")))
        assert await is_refused(laptop.replace(first, "regenerate", "1")), "it erased b"
        assert not await is_refused(phone.replace(phone.message("b", "m2"), "regenerate", "2"))
        await phone.replace(phone.message("B", "m2"), "edit", "3")
        assert await is_refused(laptop.replace(phone.message("b", "m2"), "regenerate", "4"))
        answer_id = (await phone.history())[1]["id"]
        await phone.post(
            phone.body(first) | {"trigger": "regenerate-message", "messageId": answer_id}
        )
        assert await questions(chat) == ["a"]


@pytest.mark.heavy_combinations
@both_protocols
@pytest.mark.parametrize("action", ["edit", "regenerate"])
@pytest.mark.parametrize("other_tab", ["asks", "is asking", "regenerates", "only reads"])
async def test_a_page_that_names_its_last_message_is_refused_if_it_is_behind(
    kind, action, other_tab
):
    async with served(kind) as (_, chat, browser):
        laptop, phone = browser(), browser("c")
        await laptop.post(laptop.body(laptop.message("a")))
        await chat.say("b")
        *_, last_question, last_seen = await laptop.history()
        other = {
            "regenerates": lambda: phone.replace(last_question, "regenerate", "phone"),
            "only reads": phone.history,
        }.get(other_tab, lambda: phone.post(phone.body(phone.message("c " * 50, "m3"))))
        acting = asyncio.ensure_future(other())
        await pause(1 if other_tab == "is asking" else 10)
        question = laptop.message("new" if action == "edit" else "a")
        request = laptop.replace(question, action, "laptop", last_seen["id"])
        assert await is_refused(request) == (other_tab != "only reads")
        await acting
        assert ("b" in await questions(chat)) == (other_tab != "only reads")


def test_injected_bug_a_stale_request_replaces(monkeypatch):
    async def never(*args, **kwargs):
        return False

    monkeypatch.setattr(answer_runs, "_is_behind", never)
    with pytest.raises(AssertionError, match="it erased b"):
        run_test(test_regenerate_without_a_message_id_means_the_last_answer)


async def test_an_ag_ui_page_that_numbers_its_messages_loses_none():
    async with served(AgUi) as (_, chat, browser):
        page = browser()
        for visit in ("abc", "de"):
            shown = []
            for number, text in enumerate(visit):
                shown.append(page.message(text, str(number)))
                await page.post(page.body(*shown))
        assert await questions(chat) == list("abcde")
        history = await page.history()
        assert len({message["id"] for message in history}) == 10
        await page.replace(history[2] | {"content": "B"}, "edit", "edit")
        assert await questions(chat) == ["a", "B"]


@pytest.mark.heavy_combinations
@both_protocols
@pytest.mark.parametrize("delay_s", [0, 0.002, 0.01, 0.02, 0.04, 0.3])
@pytest.mark.parametrize("chat_id", ["one", "new"])
async def test_a_stop_just_after_its_question_stops_the_answer(kind, delay_s, chat_id):
    async with served(kind) as (cluster, _, _):
        chat = cluster.hosts["a"].agents.get(Parrot, chat_id)

        async def chat_of(request, id_):
            await pause(0.01 if request.method == "POST" else 0)  # it checks the user
            return chat

        page = kind(ChatApp(chat_of, protocol=kind.protocol), chat_id)
        posting = asyncio.ensure_future(page.post(page.body(page.message("word " * 50))))
        await pause(delay_s + 0.001)
        await page.http.delete(f"/{chat_id}/stream")
        assert page.text(await posting).endswith(STOPPED), "the answer went on"
        assert (await texts(chat))[-1].endswith(STOPPED) and len(await page.history()) >= 2
        # Neither that stop nor one of an idle chat affects the next question.
        await page.http.delete(f"/{chat_id}/stream")
        assert page.text(await page.post(page.body(page.message("next", "m2")))) == "re next"


def test_injected_bug_a_stop_sees_only_queued_questions(monkeypatch):
    async def interrupt(chat):
        await chat.interrupt()

    monkeypatch.setattr(answer_runs, "stop", interrupt)
    with pytest.raises(AssertionError, match="the answer went on"):
        run_test(
            test_a_stop_just_after_its_question_stops_the_answer,
            kind=Vercel,
            delay_s=0,
            chat_id="one",
        )
