"""The Celery broker and backend behave like those for Redis. The tests act as the worker."""

import multiprocessing
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from unittest.mock import Mock
from uuid import uuid4

import kombu
import pytest
from celery import Celery, chord, exceptions
from celery.app.task import Context
from kombu.common import Broadcast

import quorate.celery
import quorate.sync
from quorate.core.machine.jobs import job_rows
from quorate.hosts.adapters.celery.start_records import record_start
from quorate.hosts.client.key_watch import KeyWatch
from tests.certificates import dev_certificates
from tests.hosts.client.cluster_support import TOKEN

pytestmark = pytest.mark.processes

WAIT_S = 60
with_and_without_bug = pytest.mark.parametrize("has_bug", [False, True])


@pytest.fixture(scope="module")
def host(tmp_path_factory):
    with quorate.sync.Host(
        "a",
        data=tmp_path_factory.mktemp("a"),
        admin="127.0.0.1:0",
        admin_tokens={"application": TOKEN},
    ) as host:
        host.ready()
        yield host


@pytest.fixture
def app(host):
    name = uuid4().hex
    url = f"quorate://:{TOKEN}@{host.admin_address}/{name}?timeout={WAIT_S}&silence={WAIT_S}"
    with Celery(name, broker=url, backend=url, set_as_current=False) as app:
        yield app


def end_part(app, task_id, index):
    request = Context(id=task_id, group="g", group_index=index, chord=app.signature("total"))
    app.backend.on_chord_part_return(request, "SUCCESS", index)


def next_arguments(app):
    with app.connection() as connection:
        message = connection.default_channel.basic_get("celery", no_ack=True)
        return message and message.payload[0]


@with_and_without_bug
def test_progress_renews_every_key_of_a_chord(app, host, has_bug):
    kv, results = host.kv.namespace(app.main), [app.AsyncResult(name) for name in "abc"]
    app.backend.expires = 2
    app.backend.apply_chord(("g", [app.GroupResult("inner", results[:2]), results[2]]), None)
    app.backend.set_chord_size("g", 2)
    app.backend.add_to_chord("g", results[2])
    end_part(app, "a", 0)
    kv.put("first period", True, ttl=4)
    app.backend.expires = WAIT_S  # so that a slow machine cannot miss the second period
    if has_bug:
        kv.put("chords/g/renewed", True)
    while not has_bug and kv.get("chords/g/renewed"):
        time.sleep(0.05)
    end_part(app, "b", 1)
    if not kv.get("groups/g"):
        pytest.skip("this machine stalled for longer than the chord's TTL")
    while kv.get("first period"):
        time.sleep(0.05)
    end_part(app, "c", 2)
    assert next_arguments(app) == (None if has_bug else [[[0, 1], 2]])


@pytest.mark.parametrize("is_ordered", [True, False])
def test_a_header_can_have_one_task_id_twice(app, is_ordered):
    app.conf.result_backend_transport_options = {"result_chord_ordered": is_ordered}
    app.backend.set_chord_size("g", 2)
    for index in (1, 1, 0):
        end_part(app, "same", index)
    assert next_arguments(app) == [[0, 1] if is_ordered else [1, 0]]


@with_and_without_bug
def test_a_generator_is_not_read_ahead(app, monkeypatch, has_bug):
    @app.task(shared=False)
    def task(number):
        pass

    def header():
        yield from (task.s(n) for n in range(4))
        sent.append(next_arguments(app))

    if has_bug:
        monkeypatch.setattr("quorate.hosts.adapters.celery.backend.LazyList", ())
    sent = []
    chord(header(), task.s())()
    assert sent == [None if has_bug else [0]]


@pytest.mark.parametrize("follows", [True, False])
def test_a_failed_header_raises_its_own_error(app, follows):
    def fail(meta):
        app.backend.mark_as_failure("part", KeyError())

    app.backend.mark_as_failure("body", exceptions.ChordError())
    body = app.AsyncResult("body", parent=app.GroupResult("g", [app.AsyncResult("part")]))
    with pytest.raises(KeyError if follows else exceptions.ChordError):
        body.get(WAIT_S, on_message=fail, follow_parents=follows)


@pytest.mark.parametrize("ids", ["1", "12"])
def test_a_wait_receives_only_its_results(app, monkeypatch, ids):
    def store():
        for task_id in ("10", "3", *ids):
            app.backend.mark_as_done(task_id, task_id)

    decode, keys, calls = KeyWatch._decoded, [], []
    monkeypatch.setattr(KeyWatch, "_decoded", lambda *a: keys.append(a[1].key) or decode(*a))
    group = app.GroupResult("g", [app.AsyncResult(task_id) for task_id in ids])
    group.then(calls.append)
    assert group.get(WAIT_S, on_interval=store) == list(ids)
    assert keys == [f"results/{task_id}" for task_id in ids]
    app.backend.forget("1")
    assert (group.get(WAIT_S), len(calls)) == (list(ids), 1)


@pytest.mark.parametrize("names", [["full"], ["open"], ["full", "open"]], ids=str)
def test_a_publish_is_refused_only_if_no_queue_has_the_task(app, host, names, monkeypatch):
    monkeypatch.setattr(
        "quorate.hosts.adapters.celery.client_connection.RETRY", quorate.Retry(2, delay=0.01)
    )
    host.queue(f"{app.main}.full", jobs_max=1).put(0)
    exchange = kombu.Exchange("tasks", "topic")
    with app.connection() as connection:
        for name in names:
            kombu.Queue(name, exchange, "#")(connection.default_channel).declare()
        with nullcontext() if "open" in names else pytest.raises(quorate.QuorateError):
            connection.Producer(exchange=exchange).publish("x" * 1_500_000, routing_key="a")
    assert host.queue(f"{app.main}.open").describe()["depth"] == ("open" in names)


def test_a_clean_close_leaves_no_mark_on_a_task(app, host, monkeypatch):
    monkeypatch.setattr(job_rows, "DECLINES_MAX", 5)
    app.send_task("task")
    for _ in range(job_rows.DECLINES_MAX + 1):
        with (
            app.connection() as connection,
            connection.Consumer(kombu.Queue("celery"), on_message=lambda _: None),
        ):
            connection.drain_events(timeout=WAIT_S)
        [job] = host.queue(f"{app.main}.celery").list()
        assert (job.status, job.attempts, job.errors) == ("waiting", 0, [])


@pytest.mark.parametrize("has_started", [False, True])
def test_only_one_delivery_of_a_job_starts_its_task(app, host, has_started):
    queue = host.queue(app.main, retry=quorate.Retry(9, delay=0.01))
    queue.put(0)

    def start(job):
        return record_start(app.backend._address, queue.name, job.id, job.token)

    first = next(iter(queue.take(ttl=WAIT_S)))
    assert not has_started or start(first)
    first.release()
    second = next(iter(queue.take(ttl=WAIT_S)))
    with pytest.raises(quorate.JobLost):
        start(first)
    assert start(second) != has_started
    assert start(second) != has_started  # as after a reply that was lost


def test_one_task_renews_a_chord_and_no_key_outlasts_it(app, host, monkeypatch):
    def record(key, value, ttl):
        writes.append((key, ttl))
        return quorate.put(key, value, ttl=ttl)

    writes = []
    monkeypatch.setattr("quorate.hosts.adapters.celery.backend.put", record)
    monkeypatch.setattr("quorate.hosts.adapters.celery.backend.TXN_WRITES_MAX", 2)
    monkeypatch.setattr("quorate.hosts.adapters.celery.backend.RENEWAL_S", WAIT_S)
    app.backend.set_chord_size("g", 99)
    app.backend.add_to_chord("g", app.AsyncResult("added"))
    host.kv.namespace(app.main).delete("chords/g/renewed")
    with ThreadPoolExecutor(16) as threads:
        list(threads.map(lambda n: end_part(app, f"t{n}", n), range(16)))
    assert [key for key, _ in writes].count("chords/g/size") == 2
    assert max(ttl for _, ttl in writes) == 2 * app.backend.expires


def test_a_chord_waits_for_an_added_task_after_the_counter_expired(app, host):
    app.backend.set_chord_size("g", 1)
    app.backend.add_to_chord("g", app.AsyncResult("b"))
    host.kv.namespace(app.main).delete("chords/g/added")
    end_part(app, "a", 0)
    end_part(app, "b", 1)
    assert next_arguments(app) == [[0, 1]]


def test_a_get_reads_no_other_result(app, monkeypatch):
    results = [app.send_task("task") for _ in range(4)]
    for result in results:
        app.backend.mark_as_done(result.id, 1)
    monkeypatch.setattr(quorate.KV, "get_many", get_many := Mock())
    assert [result.get(WAIT_S) for result in results] == [1] * 4
    get_many.assert_not_called()


def test_a_broadcast_can_be_larger_than_a_message_of_a_topic(app):
    queue, bodies, messages = Broadcast("news"), ["x" * 3_000_000, "small"], []
    with app.connection() as connection, connection.Consumer(queue, on_message=messages.append):
        for body in bodies:
            connection.Producer(exchange=queue.exchange).publish(body)
        for _ in bodies:
            connection.drain_events(timeout=WAIT_S)
    assert [message.payload for message in messages] == bodies


def test_a_passive_declare_finds_only_a_queue_that_exists(app):
    with app.connection() as connection:
        with pytest.raises(connection.channel_errors, match="404"):
            connection.channel().queue_declare("celery", passive=True)
        app.amqp.queues["celery"](connection.channel()).declare()
        assert connection.channel().queue_declare("celery", passive=True).message_count == 0


def test_two_namespaces_cannot_share_a_queue(app):
    url = app.conf.broker_url.replace("?", ".staging?")
    with Celery(broker=url, set_as_current=False) as staging:
        staging.send_task("task", queue="mail")
        app.send_task("task", queue="staging.sms")
        app.send_task("task", queue="é*" * 300 + "..x")
        for sender, queue in ((app, "staging.mail"), (staging, "sms")):
            with pytest.raises(quorate.ConfigError, match="rename"):
                sender.send_task("task", queue=queue)


def test_the_tls_settings_reach_a_host_with_tls(tmp_path):
    files = dev_certificates(tmp_path, ["localhost"])["localhost"]
    tls = quorate.TlsFiles(str(files.cert), str(files.key))
    with quorate.sync.Host("a", data=tmp_path / "a", admin="localhost:0", admin_tls=tls) as host:
        url = f"quorate://localhost:{host.admin_address.rpartition(':')[2]}?timeout={WAIT_S}"
        with Celery(broker=url, backend=url, set_as_current=False) as app:
            app.conf.broker_use_ssl = app.conf.redis_backend_use_ssl = {"ssl_ca_certs": files.ca}
            assert app.send_task("task").state == "PENDING"


def test_a_forked_child_gets_the_result_of_its_parents_last_task(app):
    *_, result = [app.send_task("task") for _ in range(2)]  # the first one connects
    app.backend.mark_as_done(result.id, 7)
    child = multiprocessing.get_context("fork").Process(target=result.get, args=(WAIT_S,))
    child.start()
    child.join()
    assert child.exitcode == 0


def test_a_chord_calls_back_after_an_outage_at_its_last_read(app, monkeypatch):
    read = Mock(side_effect=[quorate.Unavailable("no leader"), None])
    monkeypatch.setattr(app.backend, "get", read)
    app.backend.set_chord_size("g", 1)
    end_part(app, "a", 0)
    assert next_arguments(app) == [[0]]


@with_and_without_bug
def test_a_requeued_task_is_marked_as_redelivered(app, monkeypatch, has_bug):
    if has_bug:
        monkeypatch.setattr("quorate.hosts.queues.broker_api.was_delivered_before", lambda _: False)
    app.send_task("task")
    messages = []
    with (
        app.connection() as connection,
        connection.Consumer(kombu.Queue("celery"), on_message=messages.append),
    ):
        connection.drain_events(timeout=WAIT_S)
        messages[0].requeue()
        connection.drain_events(timeout=WAIT_S)
    marks = [message.delivery_info.get("redelivered", False) for message in messages]
    assert marks == [False, not has_bug]


def test_a_wait_that_ignores_a_failed_header_is_caught(app, monkeypatch):
    wait = app.backend.wait_for_pending
    monkeypatch.setattr(
        app.backend, "wait_for_pending", lambda result, on_interval, **more: wait(result, **more)
    )
    with pytest.raises(exceptions.ChordError):
        test_a_failed_header_raises_its_own_error(app, follows=True)


def test_a_wait_that_watches_another_result_is_caught(app, monkeypatch):
    monkeypatch.setattr(
        "quorate.hosts.adapters.celery.client_connection.KeyWatch",
        lambda kv, keys, after: KeyWatch(kv, [*keys, "results/3"], after),
    )
    with pytest.raises(AssertionError, match="results/3"):
        test_a_wait_receives_only_its_results(app, monkeypatch, "1")


def test_a_publish_that_raises_for_an_enqueued_task_is_caught(app, host, monkeypatch):
    def raise_refusal(message, exchange, error):
        raise error

    monkeypatch.setattr("quorate.hosts.adapters.celery.transport.log", Mock(warning=raise_refusal))
    with pytest.raises(quorate.QuorateError):
        test_a_publish_is_refused_only_if_no_queue_has_the_task(
            app, host, ["full", "open"], monkeypatch
        )
