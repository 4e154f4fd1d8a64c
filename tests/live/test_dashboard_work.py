"""The dashboard's views of queues, keys, names, locks, clients and guards, in a real browser."""

import asyncio
from contextlib import AsyncExitStack, suppress

import pytest

import quorate
from tests.browser import chromium, window
from tests.hosts.client.cluster_support import PATIENT
from tests.live.dashboard_shop import AGAIN, ODD, TOKENS, Shop
from tests.live.support import PHONE, Reader

pytestmark = pytest.mark.processes


async def send(mail):
    await asyncio.sleep(0.2)
    if mail["to"].endswith(".invalid"):
        raise ConnectionError(f"550 no mailbox <b>{mail['to']}</b>")
    return "250 accepted"


async def hold(claim):
    async with claim:
        await asyncio.Event().wait()


async def nothing_is_in_use(reader):
    for view, where, text in (
        ("Queues", "#queues", "No queue is in use"),
        ("Keys", "#keys", "has no keys"),
        ("Names", "#names", "No name is registered"),
        ("Locks", "#elections", "No election has a leader"),
        ("Clients", "#clients", "No client is connected"),
        ("Guards", "#limits", "No rate limit is in use"),
    ):
        await reader.presses("nav a", view)
        await reader.sees(where, text)
        await reader.looks(f"empty-{view.lower()}")
    await reader.page.evaluate("location.hash = '#/queues?queue=nope'")
    await reader.sees("#queue", "not in use")


async def queues_are_worked_on(reader, a, client, start):
    page, mail = reader.page, a.queue("mail", retry=quorate.Retry(2, delay=0.01), key_limit=3)
    await a.queue("invoices").put_many(range(12), retry=AGAIN)
    await a.queue("reminders").put("later", delay=3600, retry=AGAIN)
    start(mail.work(send, concurrency=4, ttl=600))
    start(client.queue("mail").work(send, concurrency=8, ttl=600))
    start(client.queue("thumbnails").work(send, concurrency=2))
    for name in ("m2", "m3", "m4", "m5"):
        await mail.put({"to": f"{name}@shop.invalid"}, request_id=name, retry=AGAIN)

    async def orders():
        while True:
            await mail.put({"to": "ann@example.org", "subject": "Your order"}, retry=AGAIN)
            await asyncio.sleep(0.3)

    start(orders())
    await reader.presses("nav a", "Queues")
    await reader.sees("#queues [data-key=mail] [data-head=Concurrency]", "12")
    await reader.sees("#queues [data-key=thumbnails] [data-head=Workers]", "1")
    await reader.sees("#queues [data-key=invoices]", "no worker")
    await reader.sees("#health", "ueue 'invoices' has 12 ready jobs and no worker")
    await reader.presses("#health summary", "")
    await reader.sees("#health a", "Show the queues")
    done = page.locator("#queues [data-key=mail] [data-head=Done]", has_text="/s")
    await done.filter(has_not=page.get_by_text("0/s", exact=True)).wait_for()
    await reader.looks("queues")

    await reader.presses("#queues a", "mail")
    await reader.sees("#workers [data-head=Host]", "b")
    await reader.sees("#options", "Running jobs per key3")
    await reader.sees("#dead-letters h2", "4")
    await reader.sees("#dead [data-key=m3]", "550 no mailbox <b>m3@shop.invalid</b>")
    await reader.sees("#dead [data-key=m3] [data-head=Enqueued] time", ":")
    await page.fill("#job", "m4")
    await reader.sees("#jobs tr:only-child", "m4@shop.invalid")
    await page.fill("#job", "")
    await reader.sees("#dead button:disabled", "Retry")
    await reader.presses("button", "Sign out")
    await reader.signs_in(TOKENS["operate"])
    await reader.presses("#dead [data-key=m3] summary", "1 earlier error")
    await mail.put({"to": "m1@shop.invalid"}, request_id="m1", retry=AGAIN)
    await reader.sees("#dead tr:first-child", "m1@")
    await page.route("**/v1/queues/mail", lambda route: route.abort())
    await reader.sees("#view", "The data below is from")
    await page.unroute("**/v1/queues/mail")
    await page.wait_for_selector(".outdated:not(:empty)", state="detached")
    await page.wait_for_selector("#dead [data-key=m3] details[open] summary:focus")
    assert await page.locator("#dead details[open]").count() == 1
    await reader.looks("queue")


async def dead_letters_are_retried_and_deleted(reader, a):
    labels = a.queue("labels", retry=1)
    await labels.put_many(range(5), request_id="label", retry=AGAIN)

    async def fail(count):
        for _ in range(count):
            await (await anext(labels.take(ttl=600))).fail("out of paper", retry=AGAIN)

    def have(depth, failed):
        def check():
            found = a.statistics()["agents"]["queues"]["labels"]
            return (found["depth"], found["failed"]) == (depth, failed)

        return check

    await fail(5)
    await reader.presses("a", "All queues")
    await reader.presses("#queues a", "labels")
    await reader.orders("#dead [data-key='label:0']", "Retry", have(1, 4))
    await reader.orders("#dead [data-key='label:1']", "Delete", have(1, 3))
    await reader.orders("#dead-letters", "Retry all", have(4, 0))
    await fail(2)
    await reader.orders("#dead-letters", "Delete all", have(2, 0))
    await reader.sees("#dead-letters", "when its last attempt has failed")


async def keys_and_names_are_listed(reader, a, client):
    markup = "<img src=x onerror=alert(1)>"
    for number in range(51):
        await a.kv.put(f"stock/{number:02}", number, retry=AGAIN)
    await a.kv.put(markup, {"note": markup}, retry=AGAIN)
    await reader.presses("nav a", "Keys")
    await reader.sees("#keys tr:first-child [data-head=Key]", markup)
    await reader.sees("#keys tr:first-child [data-head=Value]", markup)
    await reader.looks("keys")
    await reader.presses("button", "Next page")
    await reader.sees("#keys tr:last-child", "stock/50")
    await reader.page.fill("#prefix", "stock/07")
    await reader.sees("#keys tr:only-child", "stock/07")

    await a.registry.register(markup, markup, {"zone": markup}, lease=0, retry=AGAIN)
    kept = await client.registry.keep_registered("billing/1", "10.0.0.4:9000")
    await reader.presses("nav a", "Names")
    for column in ("Name", "Value", "Metadata"):
        await reader.sees(f"#names tr:first-child [data-head={column}]", markup)
    await reader.sees("#names tr:first-child", "permanent")
    await reader.sees("#names [data-key='billing/1'] [data-head=Lease]", str(kept.lease))
    assert await reader.page.locator("#view img").count() == 0
    await reader.looks("names")
    await reader.page.fill("#prefix", "billing/")
    await client.registry.unregister("billing/1", retry=AGAIN)
    await reader.sees("#names", "No name starts with “billing/”")


async def locks_are_held(reader, a, client, start):
    lock = a.lock("rebuild-index", holder=ODD)
    token = await lock.acquire()
    start(hold(client.lock("rebuild-index")))
    for number in range(8):
        start(hold((a, client)[number % 2].semaphore("gpu", 3, holder=f"trainer-{number}")))
    start(hold(a.lock("catalogue", shared=True)))
    for one in (a, client):
        start(hold(one.election("scheduler").campaign("10.0.0.7:8000")))
        start(one.singleton(ODD.replace("#", ""), asyncio.Event().wait))
    start(a.shards("indexers", 12, lambda shard: None))
    await reader.presses("nav a", "Locks")
    await reader.sees("#shards [data-key=indexers]", "runs 0–11")
    await reader.sees("#shards tr:first-child [data-head=Members]", "standby")
    await reader.sees("#locks [data-key=rebuild-index]", f"lock{token}{ODD}")
    await reader.sees("#locks [data-key=rebuild-index] [data-head=Waiting]", "asked")
    await reader.sees("#locks [data-key=gpu]", "semaphore 3 of 3")
    await reader.presses("#locks [data-key=gpu] [data-head=Waiting] summary", "2 more")
    await reader.sees("#elections [data-head=Candidates]", "asked")
    await reader.sees("#locks [data-key=catalogue]", "(shared)")
    await reader.looks("locks")
    await reader.page.fill("#prefix", "gp")
    await reader.sees("#locks tr:only-child", "gpu")
    await lock.release()


async def guards_trip(reader, a, client):
    for name, failures in (("payments", 1), ("search", 5)):
        with suppress(TimeoutError):
            async with client.breaker(name, failures=failures, rest=3600):
                raise TimeoutError("<i>no answer</i> in 5 s")
    await a.limit("model-tokens", 90_000, per=3600).take(31_000)
    await client.limit("sms", 10, per=3600).take(10)
    await reader.presses("nav a", "Guards")
    await reader.sees("#breakers [data-key=payments] .badge", "open")
    await reader.sees("#breakers [data-key=search]", "<i>no answer</i>")
    await reader.sees("#limits [data-key=sms]", "used up")
    await reader.looks("guards")


async def clients_are_listed(reader, cluster):
    await reader.presses("nav a", "Clients")
    await reader.sees("#clients", "mail, thumbnails")
    await reader.sees("#clients [data-head=Role]", "read")
    await reader.looks("clients")
    await cluster.kill("c")
    await reader.sees("#view", "The clients of host c are missing")
    await reader.looks("clients-incomplete")


@pytest.mark.runner(run=asyncio.run)
async def test_the_dashboard_shows_queues_locks_clients_and_guards(tmp_path, monkeypatch):
    program = chromium()
    monkeypatch.setattr("quorate.hosts.node.health.queues.UNSERVED_AFTER_S", 1)
    cluster, tasks = Shop(tmp_path), []

    def start(work):
        tasks.append(asyncio.create_task(work))

    async def end_tasks():
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async with asyncio.timeout(1500), window(program) as tabs, AsyncExitStack() as stack:
        await cluster.links.open()
        stack.push_async_callback(cluster.links.close)
        a, b, _ = (await stack.enter_async_context(cluster)).hosts.values()
        reader = Reader(await tabs.new_page())
        await reader.page.set_viewport_size(PHONE)
        await reader.page.goto(f"http://{a.admin_address}/")
        await reader.signs_in(TOKENS["read"])
        await nothing_is_in_use(reader)
        client, _ = [
            await stack.enter_async_context(
                quorate.connect(host.admin_address, token=token, discover=False, **PATIENT)
            )
            for host, token in ((b, TOKENS["operate"]), (a, TOKENS["read"]))
        ]
        stack.push_async_callback(end_tasks)
        await queues_are_worked_on(reader, a, client, start)
        await dead_letters_are_retried_and_deleted(reader, a)
        await keys_and_names_are_listed(reader, a, client)
        await locks_are_held(reader, a, client, start)
        await guards_trip(reader, a, client)
        await clients_are_listed(reader, cluster)
