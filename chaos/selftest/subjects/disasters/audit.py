"""Reads everything back after the last disaster, and compares it with the ledger.

Each function yields one sentence per problem. Pending work counts as a problem too, so the audit is
repeated until it finds nothing or the time for healing is over.
"""

from collections import Counter
from collections.abc import AsyncIterator, Collection, Iterator

from quorate.chaos.selftest.subjects.disasters.ledger import Ledger, Write
from quorate.chaos.selftest.subjects.disasters.workload import (
    ACCOUNTS,
    SET_KEY,
    STORES,
    SUBSCRIBER,
    TOPIC,
    account,
    jobs,
)
from quorate.hosts.node.host import Host


def compare(ledger: Ledger, feature: str, found: Collection[str], host: str) -> Iterator[str]:
    """Check that `found` has every required label of `feature`, and no label twice."""
    counts = Counter(found)
    lost: list[Write] = [
        write
        for write in ledger.writes
        if write.feature == feature and not write.waived and write.label not in counts
    ]
    if lost:
        yield (
            f"{feature}: {len(lost)} acknowledged writes are lost on host {host}; the first is "
            f"{lost[0].label}, acknowledged at {lost[0].at_s:.3f} s"
        )
    yield from (f"{feature}: {label} is there {n} times" for label, n in counts.items() if n > 1)


async def audit_stores(host: Host, ledger: Ledger) -> AsyncIterator[str]:
    """Check the stores as a new session on `host` reads them."""
    session = host.session()
    for name, replicas in STORES.items():
        store = host.store(name, replicas=replicas, consistency="eventual")
        keys = ledger.required(f"values {name}")
        values = [key for key in keys if await store.get(key, session=session) == key]
        elements = await store.or_set(SET_KEY).value(session=session)
        for feature, found in ((f"values {name}", values), (f"set {name}", elements)):
            for problem in compare(ledger, feature, found, host.id):
                yield problem


async def audit_group(host: Host, ledger: Ledger) -> AsyncIterator[str]:
    """Check keys, agents, runs, queues and topics, which are the same on every host."""
    found: dict[str, list[str]] = {"keys": [row.value async for row in host.kv.range("<")]}
    for book in ("turns", "first steps", "last steps"):
        found[book] = [one for name in ACCOUNTS for one in await account(host, name).read(book)]
    found["notes"] = [one for name in ACCOUNTS for one in await account(host, name).notes()]

    runs = {run.id: run.status async for run in host.runs.list()}
    found["runs"] = list(runs)
    for label, status in runs.items():
        if status != "done":
            yield f"run {label} is {status}"
        elif label not in found["first steps"] or label not in found["last steps"]:
            yield f"run {label} is done, but the writes of one of its steps are missing"

    found["jobs"] = [job.id async for job in jobs(host).list(status="done")]
    if depth := (await jobs(host).describe())["depth"]:
        yield f"{depth} jobs are not done"

    topic = host.topic(TOPIC)
    watch, size = topic.watch(after=0), (await topic.info())["messages"]
    found["messages"] = [(await anext(watch)).value for _ in range(size)]
    handled = await account(host, SUBSCRIBER).read("messages")
    if handled != found["messages"]:
        yield f"the topic's {size} messages differ from the {len(handled)} that its handler got"

    for feature, labels in found.items():
        for problem in compare(ledger, feature, labels, host.id):
            yield problem
