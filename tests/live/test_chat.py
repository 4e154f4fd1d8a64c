"""Chats with a provider's real client, against the stand-in: in programs, terminal, browser."""

import asyncio
import os
import re
import signal
import sys
from contextlib import ExitStack, suppress
from pathlib import Path
from subprocess import PIPE

import httpx
import pytest

import quorate
from quorate.chaos.process.environment import child_environment
from quorate.core.wire.port_allocator import free_addresses
from tests.browser import chromium, window
from tests.hosts.runs.hosts import standing
from tests.live.examples_support import EXAMPLES, MAX_WAIT_S, running, wait_for
from tests.live.support import MODEL, host_and_provider
from tests.tidy.source import ROOT

# one worker loads the libraries
pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("chat")]


async def in_terminal(typed, *words, **environment):
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "quorate", "chat", "--timeout", "60", *map(str, words)),
        stdin=PIPE,
        stdout=PIPE,
        stderr=PIPE,
        env={**child_environment(ROOT), **environment},
    )
    out, errors = await process.communicate(typed.encode())
    return process.returncode, out.decode(), errors.decode()


@pytest.mark.runner(run=asyncio.run)
async def test_slow_broken_off_and_refused_answers(tmp_path, monkeypatch):
    async with host_and_provider(tmp_path, monkeypatch) as (host, provider):
        args = {"model": MODEL, "instructions": "You help."}
        chat = host.agents.get(quorate.ai.Chat, "chat", args=args)
        provider.then("one two three", hold_after=1)
        answer = chat.say("slow")
        assert await anext(answer) == "one "
        provider.release()
        assert (await answer).usage.output_tokens == 3
        slow = provider.requests.pop()
        assert "You help." in str(slow.body["system"])

        provider.then("green tea is good", break_after=2).then("green leaves")
        tokens = [token async for token in chat.say("broken")]
        assert tokens[:2] == ["green ", "tea "] and standing(tokens) == ["green ", "leaves"]
        first, again = provider.requests
        assert first == again and first.key not in ("", slow.key)

        for status in (429, 529, 500, 529):  # more than the client's own attempts
            provider.then(status=status)
        provider.then("at last").then(status=401)
        assert (await chat.say("busy")).output == "at last"
        provider.requests.clear()
        with pytest.raises(quorate.AgentError, match=r"401.*authentication_error"):
            await chat.say("refused")
        assert len(provider.requests) == 1
        assert [one.text for one in await chat.history()][::2] == [
            "slow",
            "broken",
            "busy",
            "refused",
        ]

        lost = host.agents.get(quorate.ai.Chat, "lost", args={"model": "nobody:nothing"})
        with pytest.raises(quorate.UsageError, match="'nobody:nothing' cannot be used"):
            await lost.say("x")


@pytest.mark.runner(run=asyncio.run)
async def test_a_tool_of_an_mcp_server_is_approved_in_the_terminal(tmp_path, monkeypatch):
    from fastmcp.client.transports import StdioTransport
    from pydantic_ai.mcp import MCPToolset

    ledger = tmp_path / "ledger"
    words = [str(Path(__file__).with_name("mcp_server.py")), str(ledger)]
    server = StdioTransport(sys.executable, words, keep_alive=False, log_file=tmp_path / "log")

    class Clerk(quorate.ai.Chat):
        model = MODEL
        tools = (MCPToolset(server, id="ledger", init_timeout=MAX_WAIT_S),)
        ask_first = ("book",)

    async with host_and_provider(tmp_path, monkeypatch) as (host, provider):
        await host.agents.start(Clerk, "clerk")
        provider.then("Let me.", tool=("book", {"text": "gold"}))
        provider.then(tool=("book", {"text": "tea"})).then("Done \x1b[2J")
        code, out, errors = await in_terminal(
            "go\nnot gold\ny\n", "clerk", "--admin", host.admin_address
        )
        assert (code, out) == (0, "Let me.\n\nDone \\u001b[2J\n"), errors
        assert 'call book with {"text": "gold"}?' in errors
        assert "Reason: not gold" in str(provider.requests[1].body)
        (run,) = host.runs.list()
        assert sum(["/book/" in one.step async for one in run.watch()]) == 1
    assert ledger.read_text() == "tea\n"


def test_the_command_is_a_host_of_its_own(tmp_path):
    words = ("mine", "--data", tmp_path / "a", "--model", "test")
    code, out, errors = asyncio.run(in_terminal("Hello\n\nAgain\n", *words))
    assert (code, out) == (0, "success (no tool calls)\n" * 2), errors


class Cable:
    """Between a tab and its server."""

    def __init__(self, port):
        self.port, self.ends, self.plugged = port, [], True

    async def carry(self, reader, writer):
        async def pump(source, sink):
            self.ends.append(sink)
            with suppress(OSError):
                while self.plugged and (data := await source.read(65536)):
                    sink.write(data)
            sink.close()

        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", self.port)
        await asyncio.gather(pump(reader, far_writer), pump(far_reader, writer))

    def pull(self):
        self.plugged = False
        for end in self.ends:
            end.transport.abort()


@pytest.mark.heavy(
    covered_by="test_a_reader_resumes_on_another_host_with_nothing_lost_or_duplicated"
)
@pytest.mark.runner(run=asyncio.run)
async def test_the_example_goes_on_in_two_tabs_without_a_cable_and_without_its_host(tmp_path):
    from playwright.async_api import expect

    program, addresses = chromium(), free_addresses(6)
    peers = ",".join(map("{}={}".format, "abc", addresses, strict=False))
    ports = {host: one.rpartition(":")[2] for host, one in zip("abc", addresses[3:], strict=True)}
    start = "Green tea wants water at <b>80 degrees</b>,"
    whole = f"{start} and two minutes. Black tea takes it boiling."

    def listening():
        return sum("http://" in log.read_text() for log in tmp_path.glob("log-*")) == 3

    async def scenario(stack):
        async with quorate.ai.StandIn() as provider, window(program) as tabs:
            pids = {}
            for host, port in ports.items():
                words = (EXAMPLES / "chat" / "app.py", host, peers, MODEL, port)
                pids[host] = stack.enter_context(
                    running(tmp_path, *words, **provider.environment)
                ).pid
            await asyncio.to_thread(wait_for, listening, "three servers")
            for _ in range(50):  # however often a busy machine makes it ask
                provider.then(whole, hold_after=len(start.split()))
            one, two = await tabs.new_page(), await tabs.new_page()
            await one.goto(f"http://127.0.0.1:{ports['a']}/")
            await one.fill("input", "How hot?")
            await one.press("input", "Enter")
            await expect(one.locator("#pending .assistant")).to_have_text(start)
            place = await one.wait_for_function("/host \\w\\..*/.exec(place.textContent)?.[0]")
            victim, pid = re.fullmatch(r"host (\w).* (\d+)", await place.json_value()).groups()
            assert int(pid) == pids[victim]
            near, far = (ports[host] for host in "abc" if host != victim)
            cable = Cable(far)
            socket = await asyncio.start_server(cable.carry, "127.0.0.1", 0)
            stack.callback(socket.close)
            await one.goto(f"http://127.0.0.1:{near}/")
            await two.goto(f"http://127.0.0.1:{socket.sockets[0].getsockname()[1]}/")
            await two.set_viewport_size({"width": 390, "height": 620})
            for tab in (one, two):
                await expect(tab.locator("#pending p")).to_have_text(["How hot?", start])
            await one.screenshot(path=tmp_path / "1-answering.png")

            cable.pull()
            await expect(two.locator("#problem")).to_contain_text("Connection lost")
            await two.screenshot(path=tmp_path / "2-no-cable.png")
            streamed = await one.query_selector("#pending .assistant")
            os.kill(pids[victim], signal.SIGKILL)
            async with asyncio.timeout(MAX_WAIT_S):
                while not await one.locator("#said p").count():
                    await asyncio.sleep(0.2)
                    provider.release()
            # The stream continued, and the text of the killed host is not shown twice.
            assert whole.startswith(await streamed.text_content())
            cable.plugged = True
            for tab in (one, two):
                await expect(tab.locator("main p")).to_have_text(["How hot?", whole])
                await expect(tab.locator("#place")).to_have_text(re.compile(f"host [^{victim}]\\."))
            await one.screenshot(path=tmp_path / "3-other-host.png")
            assert len(provider.requests) > 1 and len({r.key for r in provider.requests}) == 1
            await one.click("text=Travel")
            await one.wait_for_url("**travel")
            await expect(one.locator("#place")).to_contain_text("runs on host")
            assert await one.locator("main p").count() == 0
            cable.pull()

    with ExitStack() as stack:
        await scenario(stack)


@pytest.mark.heavy(covered_by="test_a_browser_replaces_once_for_each_action")
@pytest.mark.runner(run=asyncio.run)
async def test_the_example_stops_regenerates_and_edits_before_and_after_a_reload(tmp_path):
    from playwright.async_api import expect

    program, (peer, address) = chromium(), free_addresses(2)
    words = (EXAMPLES / "chat" / "app.py", "a", f"a={peer}", MODEL, address.rpartition(":")[2])

    def listening():
        return any("http://" in log.read_text() for log in tmp_path.glob("log-*"))

    async def press_buttons(tab, provider, reloads):
        async def shows(selector, texts):
            await expect(tab.locator(selector)).to_have_text(texts)
            if reloads:
                await tab.reload()
                await expect(tab.locator(selector)).to_have_text(texts)

        async def press(button, context):
            count = len(provider.requests) + 1
            provider.then(f"Answer {count}")
            await button.click()
            await shows("#said p", [*context, f"Answer {count}"])
            messages = provider.requests[-1].body["messages"]
            assert [part["text"] for one in messages for part in one["content"]] == context
            assert len(provider.requests) == count

        provider.then("Pick leaves. Dry them.", hold_after=2)
        await tab.fill("input", "Tea?")
        await tab.click("text=Send")
        await shows("#pending p", ["Tea?", "Pick leaves."])
        await tab.click("#stop")
        stopped = ["Tea?", "Pick leaves. \n\n[The answer was stopped.]"]
        await shows("#said p", stopped)
        await tab.fill("input", "Shorter")
        for button in ("Send", "Regenerate", "Regenerate"):
            await press(tab.get_by_text(button).last, [*stopped, "Shorter"])
        await tab.screenshot(path=tmp_path / "regenerated.png")
        tab.once("dialog", lambda dialog: dialog.accept("Coffee?"))
        await press(tab.get_by_text("Edit").first, ["Coffee?"])
        await expect(tab.locator("#problem")).to_be_empty()

    async with quorate.ai.StandIn() as provider, window(program) as tabs:
        with running(tmp_path, *words, **provider.environment):
            await asyncio.to_thread(wait_for, listening, "the server")
            for chat, reloads in (("work", False), ("travel", True)):
                tab = await tabs.new_page()
                await tab.goto(f"http://{address}/?{chat}")
                await press_buttons(tab, provider, reloads)
                await tab.close()


@pytest.mark.heavy(covered_by="test_a_page_that_names_its_last_message_is_refused_if_it_is_behind")
@pytest.mark.runner(run=asyncio.run)
async def test_a_second_tab_follows_the_example_and_a_stale_one_erases_nothing(tmp_path):
    from playwright.async_api import expect

    program, (peer, address) = chromium(), free_addresses(2)
    words = (EXAMPLES / "chat" / "app.py", "a", f"a={peer}", MODEL, address.rpartition(":")[2])

    def listening():
        return any("http://" in log.read_text() for log in tmp_path.glob("log-*"))

    async def ask(tab, text):
        await tab.fill("input", text)
        async with tab.expect_request("**/chats/") as request:
            await tab.press("input", "Enter")
        assert len((await request.value).post_data_json["messages"]) == 1

    async def show(selector, texts, *tabs):
        for tab in tabs:
            await expect(tab.locator(selector)).to_have_text(texts)

    async with quorate.ai.StandIn() as provider, window(program) as tabs:
        with running(tmp_path, *words, **provider.environment) as server:
            await asyncio.to_thread(wait_for, listening, "the server")
            one, two = await tabs.new_page(), await tabs.new_page()
            for tab in (one, two):
                await tab.goto(f"http://{address}/")
            provider.then("Pick leaves. Dry them.", hold_after=2)
            await ask(one, "Tea?")
            await show("#pending p", ["Tea?", "Pick leaves."], one, two)
            provider.release()
            said = ["Tea?", "Pick leaves. Dry them."]
            await show("#said p", said, one, two)

            provider.then(tool=("billing", {"task": "Refund."})).then(tool=("refund", {"cents": 5}))
            provider.then("Closed.").then("Refunded.")
            await ask(two, "Refund?")
            await show("#approvals p", [re.compile('refund {"cents":5}')], one, two)
            await one.click("text=Approve")
            said += ["Refund?", "Refunded."]
            await show("#said p", said, one, two)
            await show("#approvals p", [], one, two)
            assert "refunded 5 cents" in str(provider.requests[-2].body)

            await two.route("**/messages", lambda route: route.abort())
            provider.then(status=401)
            await ask(one, "Coffee?")
            said += ["Coffee?", "[The answer failed.]"]
            await show("#said p", said, one)
            await expect(one.locator("#problem")).to_contain_text("The answer failed")
            async with two.expect_response("**/chats/") as response:
                await two.get_by_text("Regenerate").last.click()
            assert (await response.value).status == 409
            await two.unroute("**/messages")
            await show("#said p", said, one, two)

            server.terminate()  # the open tabs must not keep it running
            await asyncio.to_thread(server.wait, MAX_WAIT_S)


@pytest.mark.runner(run=asyncio.run)
async def test_a_client_follows_a_chat(tmp_path, monkeypatch):
    from tests.hosts.ai.following import EventSource
    from tests.hosts.ai.web_support import Parrot

    async with host_and_provider(tmp_path, monkeypatch) as (host, _):
        host.agents.register(Parrot)
        async with quorate.connect(host.admin_address, timeout=MAX_WAIT_S) as client:
            page = EventSource(client, Parrot, "one")
            following = asyncio.ensure_future(page.run())
            await asyncio.to_thread(wait_for, lambda: page.ids, "the first event")
            assert host.agents.count() == 0
            chat = host.agents.get(Parrot, "one")
            await chat.say("a b")
            version = (await chat.read_page_version()).encode()
            await asyncio.to_thread(wait_for, lambda: page.ids[-1] == version, "the change")
            page.closed.set()
            await following


@pytest.mark.runner(run=asyncio.run)
async def test_a_cut_off_reply_is_a_pair_with_its_reason_beside_it(tmp_path, monkeypatch):
    from tests.hosts.ai.requests_support import Advice, is_pair

    def ask_blocking(address):
        with quorate.sync.connect(address, timeout=MAX_WAIT_S) as client:
            reply = client.agents.get(Advice, "advice").say("length").result()
            assert reply.finish_reason == "length"
            assert is_pair(client.agents.get("advice").say("length"))

    async with host_and_provider(tmp_path, monkeypatch) as (host, _):
        address = host.admin_address
        await host.agents.start(Advice, "advice")
        async with quorate.connect(address, timeout=MAX_WAIT_S) as client:
            run = await client.runs.start(client.agents.get(Advice, "advice").say("length"))
            assert (await run).finish_reason == "length"
            assert is_pair(await client.runs.get(run.id))
            *_, end = [event async for event in quorate.ai.events_of(client.runs.get(run.id))]
            assert end.reply.finish_reason == "length"
        await asyncio.to_thread(ask_blocking, address)
        async with httpx.AsyncClient(timeout=MAX_WAIT_S, trust_env=False) as http:
            described = (await http.get(f"http://{address}/v1/runs/{run.id}")).json()
            assert is_pair(described["answer"], list) and described["answer_note"] == "length"
        shown = await in_terminal("stop\nlength\n", "advice", "--admin", address)
        assert shown == (0, "re stop\nre length\n", "(the reply was cut off: length)\n")
