"""The Celery broker and backend behave like those for Redis. The tests act as the worker."""

import time
from contextlib import nullcontext
from uuid import uuid4

import kombu
import pytest
from celery import Celery, chord, exceptions
from celery.app.task import Context

import quorate.celery
import quorate.sync
from quorate.core.wire.tls import dev_certificates
from quorate.hosts.client.key_watch import KeyWatch
from quorate.hosts.client.subscriptions import RemoteStream

WAIT_S = 60
with_and_without_bug = pytest.mark.parametrize("has_bug", [False, True])


@pytest.fixture(scope="module")
def host(tmp_path_factory):
    with quorate.sync.Host("a", data=tmp_path_factory.mktemp("a"), admin="127.0.0.1:0") as host:
        host.ready()
        yield host


@pytest.fixture
def app(host):
    name = uuid4().hex
    url = f"quorate://{host.admin_address}/{name}?timeout={WAIT_S}&silence={WAIT_S}"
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


@pytest.mark.parametrize("is_old_host", [False, True])
@pytest.mark.parametrize("ids", ["1", "12"])
def test_a_wait_receives_only_its_results(app, monkeypatch, ids, is_old_host):
    def store():
        for task_id in ("10", "3", *ids):
            app.backend.mark_as_done(task_id, task_id)

    if is_old_host:
        monkeypatch.setattr(
            "quorate.hosts.client.key_watch.RemoteStream",
            lambda link, _, *args, **options: RemoteStream(link, "group.newer", *args, **options),
        )
    decode, keys, calls = KeyWatch._decoded, [], []
    monkeypatch.setattr(KeyWatch, "_decoded", lambda *a: keys.append(a[1].key) or decode(*a))
    group = app.GroupResult("g", [app.AsyncResult(task_id) for task_id in ids])
    group.then(calls.append)
    assert group.get(WAIT_S, on_interval=store) == list(ids)
    assert (keys == [f"results/{task_id}" for task_id in ids]) != is_old_host
    app.backend.forget("1")
    assert (group.get(WAIT_S), len(calls)) == (list(ids), 1)


@pytest.mark.parametrize("names", [[], ["full"], ["open"], ["full", "open"]], ids=str)
def test_a_publish_is_refused_only_if_no_queue_has_the_task(app, host, names, monkeypatch):
    monkeypatch.setattr("quorate.hosts.adapters.celery.link.RETRY", quorate.Retry(2, delay=0.01))
    host.queue(f"{app.main}.full", jobs_max=1).put(0)
    exchange = kombu.Exchange("tasks", "topic")
    with app.connection() as connection:
        for name in names:
            kombu.Queue(name, exchange, "#")(connection.default_channel).declare()
        with nullcontext() if "open" in names else pytest.raises(quorate.QuorateError):
            connection.Producer(exchange=exchange).publish("x" * 1_500_000, routing_key="a")
    assert host.queue(f"{app.main}.open").describe()["depth"] == ("open" in names)


def test_a_task_of_a_closed_connection_is_redelivered(app):
    app.send_task("task")
    messages = []
    for _ in range(2):
        with (
            app.connection() as connection,
            connection.Consumer(kombu.Queue("celery"), on_message=messages.append),
        ):
            connection.drain_events(timeout=WAIT_S)
    assert [message.delivery_info.get("redelivered") for message in messages] == [None, True]


def test_the_tls_settings_reach_a_host_with_tls(tmp_path):
    files = dev_certificates(tmp_path, ["localhost"])["localhost"]
    tls = quorate.TlsFiles(str(files.cert), str(files.key))
    with quorate.sync.Host("a", data=tmp_path / "a", admin="localhost:0", admin_tls=tls) as host:
        url = f"quorate://localhost:{host.admin_address.rpartition(':')[2]}?timeout={WAIT_S}"
        with Celery(broker=url, backend=url, set_as_current=False) as app:
            app.conf.broker_use_ssl = app.conf.redis_backend_use_ssl = {"ssl_ca_certs": files.ca}
            assert app.send_task("task").state == "PENDING"
