"""The public API of topics: `Topic` and `TopicWatch`.

A handle calls a `TopicService`: directly on a host, and through the connection on a client.
Creating a handle sends nothing. Its options are sent to the cluster when it is first used.
"""

import math
from collections.abc import Callable
from typing import Any, Self, TypeForm, Unpack

from quorate.consistency.guarantees.levels import refuse_weak_option, weak_option
from quorate.consistency.store.options import UpdateOptions
from quorate.consistency.store.receipts import Receipt
from quorate.core.calls.acting_instance import acting_instance, refuse_if_replaced
from quorate.core.calls.background_calls import call_context, wait_for_earlier_turns
from quorate.core.calls.caller import Effect, Resource, check_read, perform, recorded
from quorate.core.calls.public_api import PublicApi
from quorate.core.calls.retry import Retry, retry_of
from quorate.core.errors import LimitExceeded, Unreadable, UsageError, WrongType
from quorate.core.group.namespaces import named_resource
from quorate.core.group.transport import GroupTransport
from quorate.core.system.fence import write_in_flight
from quorate.core.values import typed
from quorate.hosts.agents.model.topic_messages import Message, check_word, value_type_of
from quorate.hosts.topics import attempts, dead_letters, rows
from quorate.hosts.topics.dead_letters import FailedMessage
from quorate.hosts.topics.dead_letters import Page as LetterPage
from quorate.hosts.topics.members import Member
from quorate.hosts.topics.publisher import draft_of
from quorate.hosts.topics.remote_groups import ConsumerGroupId
from quorate.hosts.topics.topic_service import TopicRef, TopicService
from quorate.hosts.topics.watch import Reader
from quorate.hosts.user_code.call_user_code import call_function
from quorate.hosts.workers.doubt_records import RetryDelivery, choose_delivery


def check_options(name: str, options: dict[str, float | None]) -> dict[str, float]:
    """Validate and return the options that are not None. Raises `UsageError`, `LimitExceeded`."""
    given = {option: value for option, value in options.items() if value is not None}
    for option, value in given.items():
        if option not in rows.KEPT:
            raise UsageError(f"topic {name!r}: there is no option {option!r}")
        text = f"topic {name!r}: {option}={value!r:.60}"
        if type(value) not in (int, float) or not value > 0:
            raise UsageError(f"{text} is not a positive number")
        if value > rows.KEPT_MOST[option]:
            raise LimitExceeded(f"{text}; the limit is {rows.KEPT_MOST[option]}")
    return given


class Topic[T]:
    """A durable publish/subscribe topic, from `host.topic(name)` or `self.agents.topic(name)`.

    Each message has a subject and a value. Read messages with `watch`, alone or in a consumer
    group, or handle them in agents with `@quorate.on`. See `docs/reference/topics.md`.

    Example:
        ```python
        async def first_order(host: quorate.Host) -> None:
            orders = host.topic("orders")
            await orders.publish("order.created", {"id": 7})
            async for message in orders.watch("order.*", after=0):
                print(message.subject, message.value)
                break
        ```
    """

    def __init__(
        self,
        group: GroupTransport,
        service: TopicService,
        name: str,
        kind: TypeForm[T],
        **options: float | None,
    ) -> None:
        self.name = check_word(name, "topic")
        self._group = group
        self._service = service
        self._kind = typed.check_type(kind)
        self._ref = TopicRef(name, check_options(name, options))

    async def publish(self, subject: str, value: T, **update: Unpack[UpdateOptions]) -> Receipt:
        """Publish a message.

        In an agent's turn, the message is published only if the turn commits. That commit is then
        strong.

        Args:
            subject: The subject that watches match against: up to 256 bytes, without `*`.
            value: The payload.
            **update: The options of a store update, such as `consistency`, `timeout`, `request_id`
                and `retry`. The default consistency is `"strong"`. `wait_for` and `durable=False`
                need a weaker one.

        Returns:
            The receipt of the write. In a turn, this is the turn's receipt.

        Raises:
            UsageError: An argument is invalid or too large, or the topic is reserved for the
                cluster's own events.
            Overloaded: The topic is full of unfinished messages or dead letters.
            Unavailable: The cluster did not answer in time. The error's `outcome` tells whether the
                message was published.
        """
        if update and not update.get("consistency"):
            refuse_weak_option(weak_option(update), f"topic {self.name!r}")
        if call_context.get():
            topic = named_resource(self.name)
            content = subject, value
            return await perform(
                Effect("publish", topic, content, update, self.publish, self._group)
            )
        if acting_instance.get():
            refuse_if_replaced()
        if self.name == rows.OWN_TOPIC:
            raise UsageError(
                f"the topic {self.name!r} is reserved for the cluster's own events: publish on "
                "another topic"
            )
        draft = draft_of(self.name, subject, value, self._kind)
        with write_in_flight():
            return await self._service.publish(self._ref, draft, update)

    def watch(
        self,
        pattern: str = "*",
        *,
        after: int | str | None = None,
        group: str = "",
        retry: Retry | int | None = None,
        timeout: float | None = None,
    ) -> TopicWatch[T]:
        """Watch the messages whose subject matches a pattern.

        Args:
            pattern: The subjects to watch. `*` matches any characters.
            after: A cursor, or 0 for the oldest retained message. By default the watch starts with
                the next message. An existing consumer group continues from its own position.
            group: Watches with the same group form a consumer group and share the messages. Reading
                raises `UsageError` if the group exists with another pattern.
            retry: The attempts and the backoff for a message of the group. Default: `Retry(8)`.
            timeout: Seconds after which an attempt at a message of the group has failed. By default
                there is no limit.

        Returns:
            An async iterator of `Message`.

        Raises:
            UsageError: An argument is invalid, or `retry` or `timeout` is given without `group`.
        """
        pattern = check_word(pattern, "pattern")
        if not group and (retry is not None or timeout is not None):
            raise UsageError("retry= and timeout= apply to consumer groups: pass group= too")
        if not group:
            return TopicWatch(self._service.reader(self._ref, pattern, after), self._kind)
        if timeout is not None and (
            type(timeout) not in (int, float) or not 0 < timeout < math.inf
        ):
            raise UsageError(f"timeout= takes a positive number of seconds, not {timeout!r:.60}")
        which = ConsumerGroupId(self.name, check_word(group, "group"), pattern)
        policy = retry_of(retry) or attempts.RETRY
        return self._group.own_loop.call(
            lambda: TopicWatch(
                self._service.member(self._ref, which, after, policy, timeout), self._kind
            )
        )

    @property
    def _resource(self) -> Resource:
        return named_resource(self.name)

    @recorded
    async def info(self, *, timeout: float | None = None) -> dict[str, Any]:
        """Describe the topic's contents, options and subscribers.

        Args:
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.

        Returns:
            A dict with `name`, `messages` (the number retained), `size_bytes`, `cursor`, the
            retention options, `groups` (each with its `waiting` and `taken` counts) and `handlers`.

        Raises:
            Unavailable: The cluster did not answer in time.
        """
        return await self._service.info(self._ref, timeout)

    async def dead_letters(
        self, group: str = "", *, timeout: float | None = None
    ) -> list[FailedMessage]:
        """List the messages that consumer groups have dead-lettered.

        Args:
            group: The consumer group. By default, all groups of the topic.
            timeout: Seconds to wait for the cluster, for each page of results.

        Returns:
            The messages, by group and in topic order.

        Raises:
            Unavailable: No majority answered in time.
        """
        found: list[FailedMessage] = []
        more = True
        while more:
            page, more = await self._dead_page(group, found[-1].id if found else "", timeout)
            found += [FailedMessage(*fields) for fields in page]
        return found

    @recorded
    async def _dead_page(self, group: str, after: str, timeout: float | None) -> LetterPage:
        return await self._service.dead_letters(self._ref, timeout, group, after)

    async def retry(
        self, id: str, *, delivery: RetryDelivery | None = None, timeout: float | None = None
    ) -> bool:
        """Give a dead letter back to its consumer group and reset its attempt count.

        Args:
            id: The `id` of one of `dead_letters()`.
            delivery: For a handler that has stopped at a call which may be a repeat. See
                `Job.retry`.
            timeout: Seconds to wait for the cluster.

        Returns:
            False if there is no such dead letter, for example because it was retried already.

        Raises:
            UsageError: `id` is malformed.
            Refused: `delivery` has nothing to decide.
            Unavailable: No majority answered in time.
        """
        claim = rows.key_of(self.name, *dead_letters.check_id(id).split("-"))
        await choose_delivery(self._group, ("message", claim), delivery, timeout)
        return await self._service.retry(self._ref, timeout, id)

    async def discard(self, id: str, *, timeout: float | None = None) -> bool:
        """Delete a dead letter, so that its consumer group never gets the message again.

        Args:
            id: The `id` of one of `dead_letters()`.
            timeout: Seconds to wait for the cluster.

        Returns:
            False if there is no such dead letter, for example because it was retried.

        Raises:
            UsageError: `id` is malformed.
            Unavailable: No majority answered in time.
        """
        return await self._service.discard(self._ref, timeout, dead_letters.check_id(id))

    async def forget(self, listener: str, *, timeout: float | None = None) -> bool:
        """Delete a consumer group with its dead letters, or the handlers of a removed agent class.

        Args:
            listener: The name of the consumer group, or the kind of the agent class.
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.

        Returns:
            Whether such a group or handler existed.

        Raises:
            Unavailable: The cluster did not answer in time.
        """
        return await self._service.forget(self._ref, timeout, listener)

    async def purge(self, *, timeout: float | None = None) -> int:
        """Delete all messages, including those that wait for a retry or for an agent's handler.

        The options, consumer groups and dead letters stay. A consumer that has not read the
        messages gets `Compacted`.

        Args:
            timeout: Seconds for the whole call. Defaults to the host's `timeout_s`.

        Returns:
            The number of retained messages that were deleted.

        Raises:
            Unavailable: The call did not finish in time. Repeat it to finish.
        """
        return await self._service.purge(self._ref, timeout)

    async def delete(self, *, timeout: float | None = None) -> bool:
        """Delete the topic's messages, options, consumer groups and dead letters.

        Handlers in agents stay. The name can be used again at once, and open watches continue
        with the new messages. Request IDs stay in use, so a repeated one publishes nothing.

        Args:
            timeout: Seconds for the whole call. Defaults to the host's `timeout_s`.

        Returns:
            Whether there was anything to delete.

        Raises:
            Unavailable: The call did not finish in time. Repeat it to finish.
        """
        self._ref.declared_in = None  # the next use creates the topic with its options
        return await self._service.delete(self.name, timeout)

    def __repr__(self) -> str:
        return f"<Topic {self.name!r} {self._service.location}>"


class TopicWatch[T](PublicApi):
    """An async iterator of `Message`. Stop by leaving the loop; there is nothing to close.

    In a consumer group, requesting the next message acknowledges the previous one, and leaving the
    loop counts as a failed attempt.

    Iteration can continue after `Compacted`, `WrongType` and `Unreadable`, but not after `Stopped`.
    """

    _quorate_hidden = "reader"

    def __init__(self, reader: Reader | Member, kind: type[T] | None) -> None:
        self.reader = reader
        self._kind = kind
        self._watch: Self | None = None

    @property
    def cursor(self) -> str:
        """The position after the last message read. `watch(after=cursor)` resumes it on any
        host.
        """
        return self.reader.cursor

    async def done(self) -> None:
        """Acknowledge the last message of a consumer group, without requesting the next one.

        This does nothing for a watch without a group.

        Raises:
            Unavailable: No majority recorded the acknowledgement in time.
        """
        await wait_for_earlier_turns()
        await self.reader.done()

    async def fail(self, error: BaseException) -> None:
        """Report that the last message of a consumer group could not be processed.

        Args:
            error: What went wrong. It decides whether the attempt counts and is retried.

        Raises:
            UsageError: The watch has no group, or `error` is not an exception.
            Unavailable: No majority recorded the failure in time.
        """
        if not isinstance(error, BaseException):  # pyright: ignore[reportUnnecessaryIsInstance]
            raise UsageError(f"fail() takes an exception, not {error!r:.60}")
        await wait_for_earlier_turns()
        await self._member("fail").fail(error)

    async def work(self, fn: Callable[[Message[T]], Any]) -> None:
        """Process the messages of a consumer group, one at a time, until this call is cancelled.

        Cancelling hands the current message back without counting the attempt. When the host or
        client stops, a running handler gets as long to finish as a job does. If the group has
        missed dropped messages, this logs a warning and continues.

        Args:
            fn: The handler. The message is done when it returns, and has failed when it raises. A
                plain (not async) function runs in a thread. Unless the topic has a `type`, the
                annotation `Message[T]` gives the type of the value.

        Raises:
            Stopped: The host or client stopped.
            UsageError: The watch has no group, another task is reading it, or `fn` is not callable.
        """
        check_read("the watch of a topic")
        member = self._member("work")
        if not callable(fn):
            raise UsageError(f"work() takes a function of one message, not {fn!r:.60}")
        kind = self._kind or value_type_of(fn)
        await member.work(lambda row: call_function(fn, row.message(kind)))

    def _member(self, method: str) -> Member:
        if not isinstance(self.reader, Member):
            raise UsageError(f"{method}() needs a consumer group: pass group= to watch()")
        return self.reader

    def __aiter__(self) -> Self:
        of_loop = type(self)(self.reader, self._kind)  # freed when the loop ends: see `__del__`
        of_loop._watch = self
        return of_loop

    async def __anext__(self) -> Message[T]:
        check_read("the watch of a topic")
        if call_context.get():  # this may acknowledge the previous message
            await wait_for_earlier_turns()
        row = await self.reader.next()
        try:
            return row.message(self._kind)
        except (Unreadable, WrongType) as error:
            if isinstance(self.reader, Member):
                self.reader.release(type(error)(str(error)))  # without the consumer's frames
            raise

    def __del__(self) -> None:
        self.reader.leave()
