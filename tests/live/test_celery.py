"""Runs real Celery workers on three host processes, and kills workers and the leader."""

import os
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime, timedelta
from importlib.util import find_spec
from itertools import count, islice
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

pytest.importorskip("celery")

import kombu
from celery import Celery, chain, chord, exceptions, group
from celery.app.task import Context
from celery.contrib.testing.worker import start_worker
from celery.exceptions import WorkerLostError

import quorate.sync
from quorate.hosts.adapters.celery import client_connection
from quorate.hosts.adapters.celery.client_connection import parse
from quorate.hosts.adapters.celery.transport import JOB_PROPERTY
from quorate.hosts.client.connection import ClusterLink
from quorate.hosts.client.dial import REFUSALS
from quorate.hosts.client.transport import RemoteTransport
from tests.live.celery_app import make_app
from tests.live.three_hosts import ThreeHosts

pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("celery")]  # one fixture

ROOT = Path(__file__).parents[2]
WAIT_S = 120.0
SOAK = bool(os.environ.get("QUORATE_SOAK"))
POOLS = {"celery": "prefork", "threads": "threads", "solo": "solo"}
"""The pool of the worker that serves each queue."""


def until(is_so: Callable[[], Any]) -> Any:
    deadline = time.monotonic() + WAIT_S
    while not (found := is_so()):
        assert time.monotonic() < deadline
        time.sleep(0.05)
    return found


class Site:
    """An application, its workers, and a client that looks at what they store."""

    def __init__(self, hosts: ThreeHosts, folder: Path, cluster: quorate.sync.Client) -> None:
        self.folder, self.cluster = folder, cluster
        self.url = f"quorate://{hosts.address}/shop?timeout=60&silence=60&tries=3"
        self.app = make_app(self.url, folder)

    def task(self, name: str, *args: Any, **options: Any) -> Any:
        return self.app.signature(name, args, **options)

    def runs(self, name: str) -> int:
        path = self.folder / name
        return len(path.read_text().split()) if path.exists() else 0

    def figures(self, queue: str) -> dict[str, Any]:
        return self.cluster.queue(f"shop.{queue}").describe()

    @contextmanager
    def worker(self, queue: str, pool: str, *more: str, url: str = "ttl=120") -> Iterator[Any]:
        words = ["worker", "-P", pool, "-c", "2", "-Q", queue, "-n", f"{queue}@test", *more]
        with (self.folder / f"{queue}.log").open("a") as log:
            worker = subprocess.Popen(
                [sys.executable, "-m", "celery", "-A", "tests.live.celery_app", *words],
                cwd=self.folder,
                env=os.environ
                | {
                    "CELERY_TEST_URL": f"{self.url}&{url}",
                    "PYTHONPATH": os.pathsep.join([str(ROOT), *sys.path]),
                },
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        try:
            yield worker
        finally:
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(worker.pid, signal.SIGKILL)
            worker.wait()


@pytest.fixture(scope="module")
def site(three_hosts: ThreeHosts, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with quorate.sync.connect(three_hosts.address, **three_hosts.options) as cluster:
        site = Site(three_hosts, tmp_path_factory.mktemp("celery"), cluster)
        with (
            site.worker("celery", "prefork", "--max-tasks-per-child=25"),
            site.worker("threads", "threads", "--task-events"),
            site.worker("solo", "solo"),
        ):
            for queue in POOLS:
                assert site.task("add", 1, 1, queue=queue).delay().get(WAIT_S) == 2
            yield site
        site.app.close()


@pytest.mark.parametrize("queue", POOLS)
def test_retries_chains_groups_and_chords(site: Site, queue: str) -> None:
    def task(name: str, *args: Any) -> Any:
        return site.task(name, *args, queue=queue)

    assert task("flaky").delay().get(WAIT_S) == 2
    assert chain(task("add", 1, 2), task("add", 3), task("add", 4))().get(WAIT_S) == 10
    assert group(task("add", n, n) for n in range(5))().get(WAIT_S) == [0, 2, 4, 6, 8]
    header = [task("add", n, 0) for n in range(20)]
    assert chord(header)(task("total", f"chord-{queue}")).get(WAIT_S) == list(range(20))
    with pytest.raises(TypeError):
        chain(task("add", 1, "a"), task("add", 1))().get(WAIT_S)
    until(lambda: not site.figures(queue)["depth"])
    assert site.runs(f"chord-{queue}") == 1


@pytest.mark.parametrize("pool", ["gevent", "eventlet"])
def test_a_pool_of_greenlets(site: Site, pool: str) -> None:
    if find_spec(pool) is None:
        pytest.skip(f"needs {pool}")
    with site.worker(pool, pool, "--without-mingle") as worker:
        test_retries_chains_groups_and_chords(site, pool)
        assert site.task("sees_loop", queue=pool).delay().get(WAIT_S) is False
        site.task("early", f"early-{pool}", queue=pool).delay().get(WAIT_S)
        worker.terminate()
        assert worker.wait(WAIT_S) == 0


def test_chords_that_nest_grow_and_fail(site: Site) -> None:
    task = site.task
    inner = chain(task("add", 1, 1), group(task("add", 1), task("add", 2)))
    assert chord([inner, task("add", 0, 0)])(task("total", "n")).get(WAIT_S) == [[3, 4], 0]
    assert chord([task("replaced", "r"), task("add", 0, 0)])(task("total", "n")).get(WAIT_S) == [
        [2, 4],
        0,
    ]
    # An added task shares the position of the task that added it, and either can finish first.
    assert sorted(chord([task("grow")])(task("total", "n")).get(WAIT_S)) == [1, 10]
    failing = chord([task("add", 1, "a"), task("add", 1, 1)])(task("total", "never"))
    with pytest.raises(exceptions.ChordError, match="TypeError"):
        failing.get(WAIT_S, follow_parents=False)
    assert not site.runs("never")
    kv = site.cluster.kv.namespace("shop")
    until(lambda: not [row for row in kv.range("chords/") if "/ended" in row.key])


def test_a_chord_counts_a_repeated_task_once_and_survives_a_death_after_its_callback(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    backend, callback = site.app.backend, site.task("total", "unused", queue="callbacks")

    def end(index: int) -> None:
        request = Context(id=f"t{index}", group="g", group_index=index, chord=callback)
        backend.on_chord_part_return(request, "SUCCESS", index)

    def send_and_die(send: Any, values: Any) -> None:
        send(values)
        raise SystemExit

    backend.set_chord_size("g", 2)
    end(1)
    end(1)
    assert site.figures("callbacks")["depth"] == 0
    with monkeypatch.context() as patch, pytest.raises(SystemExit):
        patch.setattr(site.app.amqp, "_retry_publish", send_and_die)
        end(0)
    for index in (1, 0, 0, 1):
        end(index)
    with site.app.connection() as connection:
        channel = connection.default_channel
        assert channel.basic_get("callbacks", no_ack=True).payload[0] == [[0, 1], "unused"]
        assert channel.basic_get("callbacks") is None


def test_a_countdown_waits_in_the_cluster_and_can_be_revoked(site: Site) -> None:
    began = time.time()
    soon = site.task("mark", "countdown").apply_async(countdown=1)
    dated = site.task("mark", "eta").apply_async(eta=datetime.now(UTC) + timedelta(seconds=1))
    site.task("mark", "tomorrow").apply_async(countdown=86400)
    naive = datetime.now(UTC).replace(tzinfo=None) + timedelta(hours=1)
    site.task("mark", "naive").apply_async(eta=naive)
    assert min(soon.get(WAIT_S), dated.get(WAIT_S)) >= began + 1
    until(lambda: site.figures("celery")["depth"] == 2)
    assert len(site.cluster.queue("shop.celery").list(status="waiting").result()) == 2
    assert site.app.control.purge() == 2

    workers = [f"{queue}@test" for queue in POOLS]
    site.app.control.revoke("gone", reply=True, destination=workers, timeout=WAIT_S)
    revoked = site.task("mark", "revoked").apply_async(task_id="gone", countdown=0.2)
    with pytest.raises(exceptions.TaskRevokedError):
        revoked.get(WAIT_S)
    until(lambda: not site.figures("celery")["depth"])
    assert [site.runs(name) for name in ("countdown", "eta", "revoked")] == [1, 1, 0]


def test_inspect_progress_and_terminate_leave_no_queues(site: Site) -> None:
    inspect = site.app.control.inspect(timeout=WAIT_S, limit=len(POOLS))
    assert sorted(inspect.ping()) == sorted(f"{queue}@test" for queue in POOLS)
    result, seen = site.task("hold", "terminated", "never").delay(), []
    until(lambda: site.runs("terminated"))
    until(lambda: [one["id"] for one in inspect.active()["celery@test"]] == [result.id])
    with pytest.raises(exceptions.TimeoutError):
        result.get(0.1, on_message=seen.append)
    assert [one["status"] for one in seen] == ["HOLDING"]
    result.revoke(terminate=True)
    with pytest.raises(exceptions.TaskRevokedError):
        result.get(WAIT_S)
    assert "solo@test" in inspect.conf()
    stored = [site.cluster.request("queues.list"), site.cluster.kv.namespace("shop").range("b")]
    assert "pidbox" not in f"{stored[0]} {list(stored[1])}"


def test_events_reach_a_receiver(site: Site) -> None:
    with site.app.connection() as connection:
        seen: list[Any] = []
        receiver = site.app.events.Receiver(
            connection, handlers={"*": seen.append}, routing_key="task.#"
        )
        with receiver.consumer_context(wakeup=False) as (consuming, _, _):
            result = site.task("add", 1, 2, queue="threads").delay()
            while (result.id, "task-succeeded") not in [(one["uuid"], one["type"]) for one in seen]:
                consuming.drain_events(timeout=WAIT_S)
    assert all(one["type"].startswith("task-") for one in seen)


def test_a_result_ends_a_wait_without_polling_and_expires(site: Site) -> None:
    result = site.task("mark", "waited").apply_async(countdown=0.3)
    assert result.get(2 * WAIT_S, interval=2 * WAIT_S) > time.time() - WAIT_S
    site.app.backend.store_result(result.id, None, "STARTED")
    assert site.app.backend.get_task_meta(result.id, cache=False)["status"] == "SUCCESS"
    result.forget()
    assert result.state == "PENDING"

    brief = quorate.celery.Backend(site.app, site.url, expires=0.5)
    brief.store_result("brief", 1, "SUCCESS")
    until(lambda: brief.get_task_meta("brief", cache=False)["status"] == "PENDING")


def record_calls(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Return a growing list of this process's client calls, except those that a timer sends."""
    make, calls = ClusterLink.make, []

    def record(self, name, *args, **options):
        if name not in ("pulse", "group.forget"):
            calls.append(name)
        return make(self, name, *args, **options)

    monkeypatch.setattr(ClusterLink, "make", record)
    return calls


@pytest.mark.parametrize("has_bug", [False, True])
def test_waiting_for_the_last_task_is_one_call(
    site: Site, monkeypatch: pytest.MonkeyPatch, has_bug: bool
) -> None:
    backend = site.app.backend
    monkeypatch.setattr("quorate.hosts.adapters.celery.backend.RECENT_S", WAIT_S)
    monkeypatch.setattr(
        "quorate.hosts.adapters.celery.backend.INTERVAL_S", 1 if has_bug else WAIT_S
    )
    result = site.task("add", 1, 1, queue="ahead").delay()
    backend.store_result(result.id, 2, "SUCCESS")
    if has_bug:  # the watch starts when the caller waits, which can be after the result
        backend.on_task_call(None, result.id)
    calls = record_calls(monkeypatch)
    assert result.get(WAIT_S) == 2
    assert calls == ["group.watch_keys"] + ["group.read"] * has_bug


def test_only_the_success_of_an_own_task_is_read_without_a_quorum(site: Site, monkeypatch) -> None:
    backend, read, levels = site.app.backend, RemoteTransport.read, []
    done, failed, _last = (site.task("add", 1, 1, queue="ahead").delay() for _ in range(3))
    backend.store_result(done.id, 2, "SUCCESS")
    backend.store_result("of another process", 3, "SUCCESS")
    backend.mark_as_failure(failed.id, KeyError("key"))
    monkeypatch.setattr(RemoteTransport, "read", lambda *a: levels.append(a[1]) or read(*a))
    assert done.get(WAIT_S) == 2
    assert levels == ["local"]
    assert site.app.AsyncResult("of another process").get(WAIT_S) == 3
    assert levels[1:] == ["linearizable"]
    assert isinstance(failed.get(WAIT_S, propagate=False), KeyError)
    assert levels[2:] == ["local", "linearizable"]


def store_for_a_job(site: Site, name: str, result: Any, **request: Any) -> str:
    """Store a task's success while its job is running, and return the job's status after that."""
    queue = site.cluster.queue(f"shop.{name}")
    job = queue.put(0)
    assert [one.id for one in islice(queue.take(ttl=WAIT_S), 1)] == [job.id]
    context = Context(id=name, properties={JOB_PROPERTY: [queue.name, job.id]}, **request)
    with suppress(quorate.LimitExceeded):
        site.app.backend.mark_as_done(name, result, context)
    return queue.get(job.id).status


def test_a_result_finishes_its_job_only_if_it_is_stored_and_nothing_follows(site: Site) -> None:
    assert store_for_a_job(site, "stored", 1) == "done"
    assert site.app.AsyncResult("stored").get(WAIT_S) == 1
    assert store_for_a_job(site, "refused", "x" * (33 << 20)) == "running"
    assert site.app.AsyncResult("refused").state == "PENDING"
    assert store_for_a_job(site, "part", 1, group="part", chord={"task": "total"}) == "running"
    site.cluster.kv.namespace("shop").delete_prefix("chords/part/")


@pytest.mark.parametrize("queue", POOLS)
def test_a_job_is_done_when_its_result_is_but_not_before_its_task(site: Site, queue: str) -> None:
    name, jobs = f"claim-{queue}", site.cluster.queue(f"shop.{queue}")
    until(lambda: not site.figures(queue)["depth"])
    site.task("claim", name, f"{name}.gate", queue=queue).delay()
    until(lambda: site.runs(name))
    assert jobs.describe()["depth"] == 1
    (site.folder / f"{name}.gate").touch()
    for _ in range(3):
        until(lambda: not site.figures(queue)["depth"])
        assert site.task("add", 1, 1, queue=queue).delay().get(WAIT_S) == 2
        assert not site.figures(queue)["depth"]


def test_a_task_is_four_calls(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client_connection, "FINISHED_BATCH_S", WAIT_S)
    monkeypatch.setattr("quorate.hosts.queues.fetcher.CONFIRM_S", WAIT_S)
    monkeypatch.setattr("quorate.hosts.adapters.celery.backend.RECENT_S", WAIT_S)
    monkeypatch.setattr("quorate.hosts.adapters.celery.backend.INTERVAL_S", WAIT_S)
    monkeypatch.setattr("quorate.hosts.queues.handler_runner.OFFER_TTL_MAX_S", 600)
    app = make_app(f"{site.url}&ttl=600", site.folder)
    monkeypatch.setattr(app.log, "setup", Mock())  # or it silences the logs of later tests
    app.conf.update(task_default_queue="four", worker_prefetch_multiplier=64)
    with start_worker(app, perform_ping_check=False, shutdown_timeout=WAIT_S):
        for _ in range(3):  # until the worker's take stands
            app.tasks["add"].delay(1, 1).get(WAIT_S)
        calls = record_calls(monkeypatch)
        assert [app.tasks["add"].delay(n, 1).get(WAIT_S) for n in range(5)] == [1, 2, 3, 4, 5]
        counts = Counter(calls)
    assert 4 <= counts.pop("jobs.turn") <= 6  # it is sent in the background
    assert counts == {"jobs.put_many": 5, "group.propose": 5, "group.watch_keys": 5}


def test_the_last_task_can_time_out_fail_and_be_forgotten(site: Site) -> None:
    def send() -> Any:
        return site.task("add", 1, 1, queue="ahead").delay()

    backend = site.app.backend
    with pytest.raises(exceptions.TimeoutError):
        send().get(0.05)
    backend.store_result((ready := send()).id, 2, "SUCCESS")
    assert ready.get(1e-6) == 2
    backend.mark_as_failure((mended := send()).id, ValueError())
    backend.store_result(mended.id, 2, "SUCCESS")
    assert mended.get(WAIT_S) == 2
    backend.store_result((forgotten := send()).id, 2, "SUCCESS")
    backend.forget(forgotten.id)
    with pytest.raises(exceptions.TimeoutError):
        forgotten.get(0.2)


def test_a_task_and_its_result_can_be_large(site: Site) -> None:
    text = "x" * 1_500_000
    result = site.task("add", text, "y", queue="solo").apply_async(countdown=0.3)
    assert result.get(WAIT_S) == text + "y"


def test_a_topic_exchange_routes_by_key_and_delivers_by_priority(site: Site) -> None:
    exchange = kombu.Exchange("news", "topic")
    with kombu.Connection(site.url) as consuming, kombu.Connection(site.url) as producing:
        queue = kombu.Queue("sport", exchange, "sport.*")(consuming.default_channel)
        queue.declare()
        for key, priority in [("sport.a", 9), ("art.b", 0), ("sport.c", 0)]:
            producing.Producer().publish(key, exchange="news", routing_key=key, priority=priority)
        assert [queue.get(no_ack=True).payload for _ in range(2)] == ["sport.c", "sport.a"]
        assert queue.get() is None
        queue.delete()
    assert not site.cluster.kv.namespace("shop").range("bindings/news/").result()


def test_a_publish_whose_answer_is_lost_adds_one_job(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    put, lost = quorate.Queue.put, [quorate.OutcomeUnknown("lost"), kombu.exceptions.ChannelError()]

    async def put_and_lose(*args: Any, **options: Any) -> None:
        await put(*args, **options)
        if lost:
            raise lost.pop()  # kombu repeats the first, and the transport the second

    monkeypatch.setattr(quorate.Queue, "put", put_and_lose)
    site.task("mark", "lost", queue="unserved").delay()
    assert (lost, site.figures("unserved")["depth"]) == ([], 1)


def test_a_worker_stores_its_result_after_an_outage(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    backend, call, calls = (
        quorate.celery.Backend(site.app, site.url),
        client_connection.Link.call,
        count(),
    )

    def fail_twice_in_three(*args: Any) -> Any:
        if next(calls) % 3 < 2:
            raise quorate.NoQuorum("the timeout has passed")
        return call(*args)

    request = Context(id="outage", group="outage", group_index=0, chord={"task": "total"})
    monkeypatch.setattr(client_connection.Link, "call", fail_twice_in_three)
    backend.mark_as_done("outage", 1, request)
    kv = site.cluster.kv.namespace("shop")
    assert kv.get("results/outage") and kv.get("chords/outage/ended") == "outage"
    kv.delete_prefix("chords/outage/")
    backend.max_retries = 0
    for asker in (request, None):
        with pytest.raises(quorate.NoQuorum):
            backend.store_result("other", 1, "SUCCESS", request=asker)


def test_a_chain_and_a_retry_continue_after_an_outage(site: Site) -> None:
    first = site.task("outage", queue="solo")
    assert chain(first, site.task("add", 1, queue="solo"))().get(WAIT_S) == 2


def test_a_task_that_kills_its_process_is_dead_lettered(site: Site) -> None:
    site.task("die", "poison").delay()
    until(lambda: site.figures("celery")["failed"])
    assert site.runs("poison") == 3
    assert site.task("add", 1, 1).delay().get(WAIT_S) == 2


def test_a_long_task_stays_with_its_worker_through_a_warm_shutdown(site: Site) -> None:
    ttl, jobs = 20 if SOAK else 120, site.cluster.queue("shop.long")
    results = [site.task("hold", f"long-{n}", "end", queue="long").delay() for n in range(4)]
    with site.worker("long", "prefork", "--without-mingle", url=f"ttl={ttl}") as worker:
        until(lambda: sum(site.runs(f"long-{n}") for n in range(4)) == 2)
        worker.terminate()
        time.sleep(ttl + 5 if SOAK else 0)
        (site.folder / "end").touch()
        assert worker.wait(WAIT_S) == 0
    ended = sum(result.ready() for result in results)
    assert ended == sum(site.runs(f"long-{n}") for n in range(4)) >= 2
    assert sorted(job.status for job in jobs.list()) == ["done"] * ended + ["waiting"] * (4 - ended)
    assert site.figures("long")["failures_total"] == 0


def test_no_task_is_lost_when_a_worker_is_killed(site: Site) -> None:
    results = [site.task("hold", f"k{n}", "go", queue="killed").delay() for n in range(4)]
    with site.worker("killed", "threads", "--without-mingle", url="ttl=2&tries=99"):
        until(lambda: sum(site.runs(f"k{n}") for n in range(4)) >= 2)
    (site.folder / "go").touch()
    site.app.control.add_consumer("killed", destination=["threads@test"])
    assert [result.get(WAIT_S) for result in results] == ["k0", "k1", "k2", "k3"]


@pytest.mark.parametrize("pool", ["prefork", "threads"])
def test_an_early_task_does_not_start_after_its_job_is_lost(site: Site, pool: str) -> None:
    name = f"lost-{pool}"
    jobs = site.cluster.queue(f"shop.{name}")
    for _ in range(2):
        site.task("hold", f"{name}.busy", f"{name}.gate", queue=name).delay()
    lost = site.task("early", name, queue=name).delay()
    with site.worker(name, pool, "--without-mingle"):
        until(lambda: site.runs(f"{name}.busy") == 2)
        assert jobs.purge(status="running") == 3  # as after a pause, the worker does not know
        (site.folder / f"{name}.gate").touch()
        until(lambda: "does not start here" in (site.folder / f"{name}.log").read_text())
        site.task("early", f"{name}.next", queue=name).delay().get(WAIT_S)
    assert (site.runs(name), lost.state) == (0, "PENDING")


@pytest.mark.heavy_if(lambda pool: pool == "prefork")
@pytest.mark.parametrize("pool", ["solo", "prefork"])
def test_an_early_task_whose_worker_dies_is_a_dead_letter(site: Site, pool: str) -> None:
    name = f"early-{pool}"
    jobs = site.cluster.queue(f"shop.{name}")
    dying = site.task("early", name, True, queue=name).delay()
    prefetched = site.task("early", f"{name}.next", queue=name).delay()
    if pool == "solo":  # a prefork worker outlives its child
        with site.worker(name, pool, "--without-mingle", url="ttl=3") as worker:
            assert worker.wait(WAIT_S) == -signal.SIGKILL
    with site.worker(name, pool, "--without-mingle"):
        assert isinstance(dying.get(WAIT_S, propagate=False), WorkerLostError)
        prefetched.get(WAIT_S)
        until(lambda: sorted(job.status for job in jobs.list()) == ["done", "failed"])
        until(lambda: not list(site.cluster.kv.namespace("shop").range(f"started/{jobs.name}*")))
    assert (site.runs(name), site.runs(f"{name}.next")) == (1, 1)


def test_a_warm_shutdown_leaves_no_dead_letter_of_an_early_task(site: Site) -> None:
    for n in range(4):
        site.task("hold_early", f"warm-{n}", "warm.end", queue="warm").delay()
    with site.worker("warm", "threads", "--without-mingle") as worker:
        until(lambda: sum(site.runs(f"warm-{n}") for n in range(4)) == 2)
        worker.terminate()
        (site.folder / "warm.end").touch()
        assert worker.wait(WAIT_S) == 0
    site.app.control.add_consumer("warm", destination=["threads@test"])
    until(lambda: not site.figures("warm")["depth"])
    assert [site.runs(f"warm-{n}") for n in range(4)] == [1] * 4
    assert site.figures("warm")["failures_total"] == site.figures("warm")["failed"] == 0


@pytest.mark.heavy_if(lambda pool: pool == "threads")
@pytest.mark.parametrize("pool", ["prefork", "threads"])
def test_an_early_task_outlasts_the_channel_of_its_worker(site: Site, pool: str) -> None:
    name = f"reconnect-{pool}"
    jobs = site.cluster.queue(f"shop.{name}")
    log = site.folder / f"{name}.log"
    for n in range(4):
        site.task("hold_early", f"{name}.{n}", f"{name}.end", queue=name).delay()

    def running_tokens() -> set[Any]:
        return {(job.id, job.token) for job in jobs.list(status="running")}

    with site.worker(name, pool, "--without-mingle", "--loglevel=INFO"):
        until(lambda: sum(site.runs(f"{name}.{n}") for n in range(4)) == 2)
        started = {row.key.partition("*")[2]: row.value for row in start_rows(site, jobs.name)}
        site.app.control.broadcast("break_connection", destination=[f"{name}@test"])
        until(lambda: log.read_text().count("Connected to") == 2)
        assert len(started) == 2 and running_tokens() >= started.items()
        (site.folder / f"{name}.end").touch()
        until(lambda: not site.figures(name)["depth"])
    assert [site.runs(f"{name}.{n}") for n in range(4)] == [1] * 4
    assert site.figures(name)["failures_total"] == site.figures(name)["failed"] == 0


def start_rows(site: Site, queue: str) -> list[Any]:
    return list(site.cluster.kv.namespace("shop").range(f"started/{queue}*"))


def test_each_task_runs_once_when_the_leader_is_killed(site: Site, three_hosts: ThreeHosts) -> None:
    def send(numbers: range) -> list[Any]:
        return [site.task("mark", f"m{n}", queue=list(POOLS)[n % 3]).delay() for n in numbers]

    header = [site.task("hold", f"h{n}", "elected", queue="threads") for n in range(2)]
    joined, results = chord(header)(site.task("total", "joined")), send(range(30))
    with three_hosts.leader_killed():
        results += send(range(30, 60))
        (site.folder / "elected").touch()
        assert joined.get(WAIT_S) == ["h0", "h1"]
        assert all(result.get(WAIT_S) for result in results)
        until(lambda: not any(site.figures(queue)["depth"] for queue in POOLS))
    assert {site.runs(name) for name in ("joined", "h0", *(f"m{n}" for n in range(60)))} == {1}


@pytest.mark.skipif(not SOAK, reason="set QUORATE_SOAK=1")
def test_a_worker_on_an_embedded_host(tmp_path: Path, monkeypatch: Any) -> None:
    with quorate.sync.Host.open(tmp_path / "a", admin="127.0.0.1:0") as host:
        app = make_app(f"quorate://{host.admin_address}?timeout=60", tmp_path)
        monkeypatch.setattr(app.log, "setup", Mock())  # or it silences the logs of later tests
        with start_worker(app, perform_ping_check=False, shutdown_timeout=WAIT_S):
            assert app.signature("add", (1, 2)).delay().get(WAIT_S) == 3


def test_a_token_is_not_shown() -> None:
    url = "quorate://:secret@a:1,b:2/x?ttl=5"
    app = Celery(broker=url, backend=url, set_as_current=False)
    connection = app.connection()
    shown = [connection.as_uri(), app.backend.as_uri(), connection.info()["hostname"]]
    assert shown == [*["quorate://:**@a:1,b:2/x?ttl=5"] * 2, "quorate://a:1,b:2/x?ttl=5"]
    assert connection.clone().transport.address == parse(url)
    assert "secret" not in app.conf.humanize()


def test_failover_urls_name_the_hosts_of_one_backend() -> None:
    url = "quorate://:secret@a:1/x;quorate://:secret@b:2/x"
    app = Celery(broker=url, backend=url, set_as_current=False)
    assert app.backend.as_uri() == url.replace("secret", "**")
    assert "secret" not in app.connection().as_uri() + app.conf.humanize()
    assert parse(url) == parse("quorate://:secret@a:1,b:2/x")
    with pytest.raises(quorate.ConfigError, match="only in their hosts"):
        parse("quorate://a:1/x;quorate://b:2/y")


def test_a_refused_token_is_explained_in_terms_of_the_url(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client_connection, "_clients", {})
    start = AsyncMock(side_effect=quorate.ConfigError(REFUSALS[401]))
    monkeypatch.setattr("quorate.hosts.client.client.connect", lambda *_, **__: Mock(start=start))
    with pytest.raises(quorate.ConfigError, match="pass it as quorate://:TOKEN@"):
        kombu.Connection("quorate://a:1").connect()


@pytest.mark.parametrize("queue", ["a*b", "é" * 300], ids=["star", "long"])
def test_a_queue_can_have_any_name(site: Site, queue: str) -> None:
    site.app.control.add_consumer(queue, destination=["solo@test"])
    assert site.task("add", 1, 2, queue=queue).delay().get(WAIT_S) == 3
    assert (
        len({client_connection.fitted(name) for name in (queue, f"{queue}x", "a_b", "a\nb")}) == 4
    )


def test_a_task_id_that_is_too_long_is_refused(site: Site) -> None:
    header = [site.task("add", 1, 1, task_id="x" * 255)]
    assert chord(header)(site.task("total", "long-id")).get(WAIT_S) == [2]
    with pytest.raises(quorate.LimitExceeded, match="task ID"):
        site.task("add", 1, 1).apply_async(task_id="x" * 256)


def test_a_busy_worker_acknowledges_when_half_of_its_prefetch_has_run(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(client_connection, "BATCH_S", 2 * WAIT_S)
    with kombu.Connection(site.url.replace("tries=3", "tries=4")) as connection:  # its own link
        queue, got = kombu.Queue("half"), []
        for n in range(4):
            connection.Producer().publish(n, routing_key="half")
        with connection.Consumer(queue, on_message=got.append, prefetch_count=4):
            until(lambda: len(connection.transport.inbox._items) == 4)
            for _ in range(2):
                connection.drain_events(timeout=WAIT_S)
                got[-1].ack()
            until(lambda: site.figures("half")["depth"] == 2)


@pytest.mark.parametrize("rest", ["", "a:1?ttl=soon", "a:1?timeout=0", "a:1?visibility_timeout=5"])
def test_a_bad_url_is_refused(rest: str) -> None:
    with pytest.raises(quorate.ConfigError):
        kombu.Connection(f"quorate://{rest}").connect()
