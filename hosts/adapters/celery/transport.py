# pyright: basic
"""The kombu transport, which is Celery's broker.

A queue is a quorate queue, and its bindings are keys. A temporary queue, such as those of remote
control and events, watches a topic for its exchange, so it leaves nothing to clean up.
"""

import asyncio
import itertools
import math
import re
import secrets
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from contextvars import ContextVar
from datetime import UTC, datetime
from functools import partial
from typing import Any, Final, Literal
from urllib.parse import quote

from amqp.exceptions import NotFound
from amqp.protocol import queue_declare_ok_t
from celery import current_task
from kombu.transport import virtual
from kombu.transport.virtual.exchange import STANDARD_EXCHANGE_TYPES
from kombu.utils import json

import quorate
from quorate.hosts.adapters.celery.client_connection import (
    SCHEME,
    Address,
    Link,
    fitted,
    insist,
    link_to,
    log,
    open_link,
    with_token,
)
from quorate.hosts.adapters.celery.consumers import (
    PREFETCH_JOBS_MAX,
    REJECTED,
    Delivery,
    Inbox,
    JobConsumer,
    Subscription,
    Verdict,
    decide,
)
from quorate.hosts.adapters.celery.options import broker_address
from quorate.hosts.queues import broker_api  # tidy-ok: a broker needs more than Queue offers

BROADCAST_TTL_S: Final = 60.0
DELAY_MAX_S: Final = 365 * 86400.0
ID_PROPERTY: Final = "quorate_id"
JOB_PROPERTY: Final = "quorate_job"
"""The queue and ID of the job that a task's result finishes. Only the receiving worker sets it."""
job_ids: Final[ContextVar[Iterator[str] | None]] = ContextVar("quorate_job_ids", default=None)
"""If set, the IDs of the next tasks. Publishing them again under the same IDs adds no job."""
_delivery_tags: Final = itertools.count(1)


def _new_id() -> str:
    return f"{time.time_ns() // 1_000_000:011x}{secrets.token_hex(8)}"


def _delay_s(eta: Any) -> float:
    """Return the seconds until an ETA. As for a worker, one without a time zone is in UTC."""
    with suppress(TypeError, ValueError):
        at = datetime.fromisoformat(eta)
        wait_s = (at.replace(tzinfo=at.tzinfo or UTC) - datetime.now(UTC)).total_seconds()
        return min(max(0.0, wait_s), DELAY_MAX_S)
    return 0.0


def _priority(number: Any) -> Literal["high", "normal", "low"]:
    with suppress(TypeError, ValueError):
        return "high" if int(number) < 3 else "normal" if int(number) < 6 else "low"
    return "high"


def _word(text: str | None) -> str:
    return fitted(quote(text or "", safe="") or "%")


def _retries_max() -> float:
    """A running task outlasts an outage, or Celery would drop its retry or its chain."""
    task: Any = current_task
    if not task or task.request.called_directly or task.request.is_eager:
        return 0
    return math.inf if task.app.conf.task_publish_retry else 0


class Channel(virtual.Channel):
    """A channel. Like a connection, it serves one thread at a time, except for acknowledgements."""

    connection: Any
    body_encoding = None  # values can hold bytes

    def __init__(self, connection: Transport, **options: Any) -> None:
        super().__init__(connection, **options)
        self._address = connection.address
        self._opened_on = self._link
        self._prefetch = 0
        self._capacity = broker_api.Capacity(PREFETCH_JOBS_MAX)
        self._jobs: dict[str, JobConsumer] = {}
        self._subscribed: dict[str, Subscription] = {}
        self._unacknowledged: dict[str, asyncio.Future[Verdict]] = {}
        self._finishing: dict[str, Callable[[], bool]] = {}
        """By tag, for tasks whose result also finishes their job: whether they have succeeded."""
        self._outlasting: dict[str, Callable[[], bool]] = {}
        """By tag, for tasks that can outlast this channel: whether their pool is still running."""
        self._declared: dict[str, tuple[bool, bool]] = {}
        """For each queue, whether it ends with its consumer, and whether it is durable."""

    @property
    def address(self) -> Address:
        return self._address

    @property
    def _link(self) -> Link:
        return open_link(self._address) or insist(partial(link_to, self._address), _retries_max())

    def _call(self, attempt: Callable[[], Awaitable[Any]]) -> Any:
        return insist(partial(self._link.call, attempt), _retries_max())

    def _topic(self, exchange: str) -> quorate.Topic[Any]:
        name = fitted(f"{self._address.namespace}.{_word(exchange)}")
        return self._link.client.topic(name, ttl=BROADCAST_TTL_S)

    # --- queues and bindings ----------------------------------------------------------------------

    def queue_declare(self, queue: Any = None, passive: bool = False, **options: Any) -> Any:
        queue = queue or f"amq.gen-{_new_id()}"
        ends = bool(options.get("auto_delete") or options.get("exclusive"))
        if not passive:
            self._declared[queue] = (ends, bool(options.get("durable")))
        depth = 0 if ends and not passive else self._depth(queue)
        if not (depth or queue in self._declared or self._bindings(self._address.namespace, queue)):
            raise NotFound(f"NOT_FOUND - no queue {queue!r}", (50, 10), reply_code="404")
        return queue_declare_ok_t(queue, depth, 0)

    def _bindings(self, namespace: str, queue: str) -> list[str]:
        """Return the keys of the bindings of a queue."""

        async def read() -> list[str]:
            rows = self._link.client.kv.namespace(namespace).range("bindings/")
            return [row.key async for row in rows if row.key.split("/")[2:3] == [_word(queue)]]

        return self._call(read)

    def _check_unshared(self, queue: str) -> None:
        """Refuse the queue `b.c` of namespace `a` if namespace `a.b` has `c`, and the reverse."""
        name = f"{self._address.namespace}.{queue}"
        for dot in re.finditer(r"\.", name):
            namespace = name[: dot.start()]
            other = name[dot.end() :]
            try:
                is_shared = other != queue and self._bindings(namespace, other)
            except quorate.UsageError:  # no namespace can have this name
                continue
            if is_shared:
                raise quorate.ConfigError(f"rename {queue!r}: namespace {namespace!r} has {name!r}")

    def _depth(self, queue: str) -> int:
        return self._call(self._link.queue(queue).describe)["depth"]

    def queue_purge(self, queue: str, **_: Any) -> int:
        if queue in self.connection.subscriptions:
            return 0
        return self._link.call(self._link.queue(queue).purge)

    def _is_temporary(self, queue: str, exchange: dict[str, Any]) -> bool:
        ends, is_durable = self._declared.get(queue, (False, True))
        if exchange["type"] == "fanout":
            return ends
        return ends and not is_durable and (exchange["type"] == "topic" or not exchange["durable"])

    def queue_bind(
        self, queue: str, exchange: Any = None, routing_key: str = "", *_: Any, **__: Any
    ) -> None:
        if not exchange:
            return
        link = self._link
        declared = self.state.exchanges.get(exchange) or {"type": "direct", "durable": True}
        binding = [declared["type"], routing_key or "", queue]
        self.state.binding_declare(queue, exchange, routing_key or "", declared["type"])
        if not self._is_temporary(queue, declared):
            self._check_unshared(queue)
            key = _binding_key(exchange, queue, routing_key)
            self._call(lambda: link.kv.put(key, binding))
            return
        watches = self.connection.subscriptions.setdefault(queue, Subscription(link)).watches
        topic = self._topic(exchange)

        async def watch() -> quorate.TopicWatch[Any]:
            await link.kv.get("bindings")  # a watch starts at the last revision that was read
            return topic.watch()

        if exchange not in watches:
            watches[exchange] = link.call(watch)

    def queue_unbind(
        self, queue: str, exchange: Any = None, routing_key: str = "", *_: Any, **__: Any
    ) -> None:
        link = self._link
        self.state.binding_delete(queue, exchange, routing_key or "")
        if queue not in self.connection.subscriptions:
            link.call(lambda: link.kv.delete(_binding_key(exchange, queue, routing_key)))

    def queue_delete(
        self, queue: str, if_unused: bool = False, if_empty: bool = False, **_: Any
    ) -> None:
        link = self._link
        if (subscription := self.connection.subscriptions.pop(queue, None)) is not None:
            link.soon(subscription.cancel)
        elif if_empty and self._depth(queue):
            return
        else:
            for key in self._bindings(self._address.namespace, queue):
                link.call(partial(link.kv.delete, key))
            link.call(link.queue(queue).delete)
        self._declared.pop(queue, None)
        self.state.queue_bindings_delete(queue)

    def _matches(self, kind: str, bound_key: str, routing_key: str) -> bool:
        exchange = STANDARD_EXCHANGE_TYPES[kind](self)
        table = [exchange.prepare_bind("queue", "", bound_key, None)]
        return bool(exchange.lookup(table, "", routing_key, None))

    # --- publishing -------------------------------------------------------------------------------

    def basic_publish(self, message: Any, exchange: str, routing_key: str, **_: Any) -> None:
        link = self._link
        headers = message["headers"]
        original = message["properties"]
        kind = self.state.exchanges.get(exchange, {}).get("type")
        is_event = kind == "topic" and original.get("delivery_mode") == 1 and "task" not in headers
        if ID_PROPERTY not in original:  # kombu's own retries pass the same properties again
            ids = job_ids.get() if "task" in headers else None
            original[ID_PROPERTY] = next(ids) if ids else _new_id()
        id_ = original[ID_PROPERTY]
        routing_key = routing_key or ""
        properties = {name: one for name, one in original.items() if name != ID_PROPERTY}
        properties["delivery_info"] = {"exchange": exchange, "routing_key": routing_key}
        value = [json.dumps({**message, "properties": properties, "body": None}), message["body"]]
        priority = _priority(original.get("priority"))
        delay_s = _delay_s(headers["eta"]) if headers.get("eta") else 0

        async def publish() -> None:
            queues = await self._route(exchange, routing_key) if exchange else {routing_key}
            refusals: list[quorate.QuorateError] = []
            for queue in map(link.queue, queues):
                put = partial(queue.put, value, priority=priority, delay=delay_s, request_id=id_)
                try:
                    with broker_api.first_write_wins():  # a repeat has a shorter delay
                        await (link.persist(put) if len(queues) > 1 else put())
                except (quorate.Overloaded, quorate.UsageError) as error:  # an outage is retried
                    refusals.append(error)
            is_enqueued = len(refusals) < len(queues)
            if exchange and (not queues or (is_enqueued and kind != "direct")):
                try:
                    send = partial(self._broadcast, exchange, routing_key, value, id_)
                    with broker_api.first_write_wins():
                        await link.persist(send)
                except quorate.QuorateError as error:
                    refusals.append(error)
            for error in refusals:
                if not is_enqueued:  # a caller would otherwise send again a task that runs
                    raise error
                log.warning("a message may not reach all queues of %r: %s", exchange, error)

        async def publish_event() -> None:
            try:
                await link.persist(publish)
            except quorate.QuorateError as error:
                log.warning("an event for exchange %r was dropped: %s", exchange, error)

        if is_event:  # a worker sends several for each task, and must not wait for them
            link.soon(link.spawn, publish_event())
        else:
            self._call(publish)

    async def _broadcast(self, exchange: str, routing_key: str, value: Any, id_: str) -> None:
        send = partial(self._topic(exchange).publish, consistency="strong", request_id=id_)
        try:
            await send("message", [routing_key, value])
        except quorate.LimitExceeded:  # a key can hold more, and outlives the message
            await self._link.kv.put(f"broadcasts/{id_}", value, ttl=2 * BROADCAST_TTL_S)
            await send("message", [routing_key, f"broadcasts/{id_}"])

    async def _route(self, exchange: str, routing_key: str) -> set[str]:
        rows = [row.value async for row in self._link.kv.range(f"bindings/{_word(exchange)}/")]
        return {queue for kind, key, queue in rows if self._matches(kind, key, routing_key)}

    # --- consuming --------------------------------------------------------------------------------

    def basic_qos(
        self, prefetch_size: int = 0, prefetch_count: int = 0, apply_global: bool = False
    ) -> None:
        self._prefetch = self.qos.prefetch_count = prefetch_count
        for consumer in self._jobs.values():
            self._link.soon(consumer.set_prefetch, prefetch_count)

    def basic_consume(
        self, queue: str, no_ack: bool, callback: Callable[[Any], Any], consumer_tag: str, **_: Any
    ) -> None:
        link = self._link
        inbox = self.connection.inbox
        state = self.state

        def on_delivery(delivery: Delivery) -> None:
            if (message := self._message(delivery, no_ack)) is not None:
                callback(message)

        def is_bound(exchange: str, routing_key: str) -> bool:
            return any(
                one.exchange == exchange
                and self._matches(state.bindings.get(one, "direct"), one.routing_key, routing_key)
                for one in state.queue_index.get(queue, set()).copy()
            )

        self.connection.receivers[consumer_tag] = on_delivery
        if (subscription := self.connection.subscriptions.get(queue)) is not None:
            self._subscribed[consumer_tag] = subscription
            link.soon(subscription.start, inbox, consumer_tag, is_bound)
        else:
            consumer = JobConsumer(link, link.queue(queue), inbox, consumer_tag, self._capacity)
            self._jobs[consumer_tag] = consumer
            link.soon(consumer.start, self._prefetch)

    def _message(self, delivery: Delivery, no_ack: bool) -> Any:
        """Return a delivery as a kombu message, or None if it is not one."""
        tag = str(next(_delivery_tags))
        job = delivery.job
        if delivery.verdict is not None:
            self._unacknowledged[tag] = delivery.verdict
        try:
            envelope, body = job.value if job else delivery.broadcast
            raw = json.loads(envelope) | {"body": body}
            raw["properties"]["delivery_tag"] = tag
            raw["properties"].pop(JOB_PROPERTY, None)
            if job and broker_api.was_delivered_before(job):
                raw["properties"]["delivery_info"]["redelivered"] = True
            message: Any = self.Message(raw, channel=self)
            message.job = job and (delivery.queue, job.id, job.token)
        except (TypeError, ValueError, KeyError, quorate.QuorateError) as error:
            log.warning("a job is not a kombu message: %r", error)
            self.decide(tag, "fail")
            return None
        if no_ack:
            self.decide(tag, "finish")
        return message

    def finish_with_result(
        self, message: Any, backend: Address, has_succeeded: Callable[[], bool]
    ) -> None:
        """Let the result of the task that has just arrived finish its job, if that saves a commit.

        A busy worker saves none, because its acknowledgements share a commit anyway.
        """
        is_same_cluster = set(backend.hosts.split(",")) & set(self._address.hosts.split(","))
        if message.job and is_same_cluster and self._has_room():
            message.properties[JOB_PROPERTY] = message.job[:2]
            self._finishing[message.delivery_tag] = has_succeeded

    def hold_until_decided(self, delivery_tag: str, is_running: Callable[[], bool]) -> None:
        """Keep a job when this channel closes, if its task's pool is running then."""
        self._outlasting[delivery_tag] = is_running

    @property
    def _batch_size(self) -> int:
        """Half of the prefetched tasks are replaced while the other half run."""
        return (self._prefetch or PREFETCH_JOBS_MAX) // 2

    def _is_inbox_empty(self) -> bool:
        return self.connection is None or self.connection.inbox.is_empty

    def _has_room(self) -> bool:
        """Return whether new tasks can arrive while a batch of acknowledgements waits."""
        return len(self._unacknowledged) <= self._batch_size and self._is_inbox_empty()

    def basic_get(self, queue: str, no_ack: bool = False, **_: Any) -> Any:
        link = self._link
        jobs = self._link.queue(queue)
        ttl_s = self._address.ttl

        async def hold(job: quorate.Job[Any], verdict: asyncio.Future[Verdict]) -> None:
            with suppress(quorate.JobLost):
                while not (await asyncio.wait([verdict], timeout=ttl_s / 3))[0]:
                    with suppress(quorate.Unavailable):
                        await job.extend()
            if verdict.done():
                ends = {"finish": job.done, "fail": partial(job.fail, REJECTED)}
                with suppress(quorate.JobLost, quorate.Unavailable):  # it is delivered again
                    await link.persist(ends.get(verdict.result(), job.release))

        async def take() -> Delivery | None:
            async for job in jobs.take(ttl=ttl_s, wait=False):
                verdict = asyncio.get_running_loop().create_future()
                link.spawn(hold(job, verdict))
                return Delivery("", job, verdict, jobs.name)
            return None

        delivery = link.call(take)
        return delivery and self._message(delivery, no_ack)

    def decide(self, delivery_tag: str, how: Verdict) -> None:
        """Report on a delivery, unless that was done before. Any thread may call it."""
        self._outlasting.pop(delivery_tag, None)
        has_succeeded = self._finishing.pop(delivery_tag, None)
        can_wait = bool(has_succeeded and how == "finish" and self._has_room() and has_succeeded())
        if (verdict := self._unacknowledged.pop(delivery_tag, None)) is not None:
            size = 1 if self._is_inbox_empty() and not can_wait else self._batch_size
            self._opened_on.batch(partial(decide, verdict, how), size, is_finished=can_wait)

    def basic_ack(self, delivery_tag: str, multiple: bool = False) -> None:
        if multiple and delivery_tag in (tags := list(self._unacknowledged)):
            for earlier in tags[: tags.index(delivery_tag)]:
                self.decide(earlier, "finish")
        self.decide(delivery_tag, "finish")

    def basic_reject(self, delivery_tag: str, requeue: bool = False) -> None:
        self.decide(delivery_tag, "fail" if requeue else "finish")

    def _is_outlasting(self, delivery_tag: str) -> bool:
        is_running = self._outlasting.get(delivery_tag)
        return is_running is not None and is_running()

    def basic_recover(self, requeue: bool = False) -> None:
        for tag in list(self._unacknowledged):
            if not self._is_outlasting(tag):
                self.decide(tag, "release")

    def basic_cancel(self, consumer_tag: str) -> None:
        if consumer := self._subscribed.pop(consumer_tag, None) or self._jobs.get(consumer_tag):
            self.connection.receivers.pop(consumer_tag, None)
            self._opened_on.soon(consumer.cancel)

    def close(self) -> None:
        link = self._opened_on
        consumers = list(self._jobs.values())

        async def hand_back() -> None:
            link.flush()
            if ending := {task for consumer in consumers for task in consumer.close(kept)}:
                await asyncio.wait(ending, timeout=self._address.timeout)

        for tag in [*self._subscribed, *self._jobs]:
            self.basic_cancel(tag)
        kept = {
            verdict
            for tag, verdict in self._unacknowledged.copy().items()
            if self._is_outlasting(tag)
        }
        self.basic_recover()
        self._jobs.clear()
        if consumers and link.is_ours:
            link.call(hand_back)
        super().close()


def _binding_key(exchange: str, queue: str, routing_key: str | None) -> str:
    return f"bindings/{_word(exchange)}/{_word(queue)}/{_word(routing_key)}"


class Transport(virtual.Transport):
    """The kombu transport for `quorate://` URLs. All connections of a process share one client."""

    Channel = Channel
    can_parse_url = True
    driver_type = driver_name = SCHEME
    connection_errors = (*virtual.Transport.connection_errors, quorate.Unavailable)
    implements = virtual.Transport.implements.extend(
        asynchronous=True, exchange_type=frozenset(["direct", "topic", "fanout"])
    )

    def __init__(self, client: Any, **options: Any) -> None:
        super().__init__(client, **options)
        self.address = broker_address(client)
        # `inspect stats` and the logs show a connection's host name, but not its password.
        client.hostname = with_token(client.hostname, None)
        client.password = self.address.token
        self.subscriptions: dict[str, Subscription] = {}
        self.receivers: dict[str, Callable[[Delivery], None]] = {}
        """By consumer tag."""
        self._inbox: Inbox | None = None
        self._registered: tuple[Any, Link] | None = None

    @property
    def inbox(self) -> Inbox:
        self._inbox = self._inbox or Inbox()
        return self._inbox

    def driver_version(self) -> str:
        return quorate.__version__

    def as_uri(self, uri: str, include_password: bool = False, mask: str = "**") -> str:
        token = self.address.token
        return with_token(uri, token if include_password or token is None else mask)

    def drain_events(self, connection: Any, timeout: float | None = None) -> None:
        until = None if timeout is None else time.monotonic() + timeout
        while not self._deliver_one():
            left_s = None if until is None else until - time.monotonic()
            if left_s is not None and left_s <= 0:
                raise TimeoutError("no message has arrived")
            self.inbox.wait(left_s)

    def _deliver_one(self) -> bool:
        while (delivery := self.inbox.get()) is not None:
            receiver = self.receivers.get(delivery.consumer_tag)
            verdict = delivery.verdict
            if verdict is not None and verdict.done():
                continue  # the job was lost or handed back while it waited here
            if receiver is not None:
                receiver(delivery)
                return True
            if verdict is not None:
                link_to(self.address).soon(decide, verdict, "release")
        return False

    def register_with_event_loop(self, connection: Any, loop: Any) -> None:
        # One message for each turn, so that the solo pool acknowledges between its tasks.
        loop.add_reader(self.inbox.socket, self._deliver_one)
        self._registered = (loop, link_to(self.address))

    def unregister_from_event_loop(self, connection: Any, loop: Any) -> None:
        if self._registered is not None and self._registered[1].is_ours:
            loop.remove(self.inbox.socket)
        self._registered = None

    def close_connection(self, connection: Any) -> None:
        super().close_connection(connection)
        self.subscriptions.clear()
        if self._registered is not None:
            self.unregister_from_event_loop(connection, self._registered[0])
        if self._inbox is not None:
            self._inbox.close()
            self._inbox = None
