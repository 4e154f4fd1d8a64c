"""The stored form of a message that the Raft group keeps until it has been handled.

A key consists of the receiver, the sender and a sequence number, so a key range (a *line*) is one
sender's queue in order. The parts are separated by `*`, which agent names cannot contain.
"""

import math
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from quorate.core.calls.retry import Retry, error_classes
from quorate.core.errors import Unavailable
from quorate.core.machine import commands
from quorate.core.machine.timestamped_records import read_stamped
from quorate.core.machine.write_batch import AGENT_MESSAGES, STOPPED_AGENTS
from quorate.core.telemetry.tracing import Carried
from quorate.core.values import codec
from quorate.hosts.agents.model.named_tuples import from_fields
from quorate.hosts.user_code.remote_errors import class_name

if TYPE_CHECKING:
    from quorate.core.machine.machine import Machine

DEAD: Final = "quorate.dead"
"""The namespace that lists dead letters by time and message key. A value is the agent's class, or
empty if the agent did not exist or an earlier release wrote the row."""
DEAD_BYTES_MAX: Final = 64 << 20
"""The dead letters of one agent class or one consumer group at which new work is refused."""
DEAD_OVERHEAD_BYTES: Final = 512
"""What each dead letter counts in addition to its contents."""
RETRY: Final = Retry(8, delay=0.5, delay_max=60)
"""The default policy of guaranteed tells, reminders and `on_down` notices."""
TURN_RETRY: Final = Retry(8, delay=0.5, delay_max=60, on=Unavailable)
"""The policy of a turn's tell that names no `delivery`. A bug must not hold up later tells."""
NOBODY_S: Final = 30.0
"""A message for a name that no agent has becomes a dead letter after this time."""
WHY_CHARS_MAX: Final = 2000
CLIENT: Final = "client"
"""The `origin` of a client's dead letter, and the name of its line."""
HOOKS: Final = {"on_reminder": "reminder", "on_down": "down"}
"""The hooks whose calls can become dead letters, and the `kind` of those."""


class DurableMessage(NamedTuple):
    """A stored message."""

    at_ms: int
    """When it was sent, in cluster time."""
    host: str
    sender: str
    """The agent that sent it, from `host`, under `epoch`."""
    epoch: int
    method: str
    body: bytes
    level: str | None = None
    """The consistency that the sender requested for the turn's writes."""
    tries: int = 1
    delay_ms: int = 0
    delay_max_ms: int = 0
    why: str = ""
    """Why it is a dead letter. Empty if it is not one."""
    carried: Carried = None
    on: str = ""
    """The qualified names in `Retry.on`, separated by spaces. Empty: every error is retried."""
    min_version: int = 0  # tidy-ok: a version has no unit
    """The lowest version of the agent's class that may handle it."""
    options: dict[str, Any] | None = None
    """The priority and the request ID that the sender gave it."""
    start: bytes = b""
    """The encoded class and options with which its agent is started if it does not exist."""
    is_default: bool = False
    """Whether its sender named no `delivery`."""
    is_awaited: bool = False
    """Whether it waits for the ask that follows it. Only the previous release sets this."""
    origin: str = ""
    """The sender that a dead letter shows if no agent sent it: `client`, or `host` and its ID."""

    def retried(self, retry: Retry) -> DurableMessage:
        """Return the message with this retry policy."""
        tries, delay_ms, delay_max_ms, on = retry_fields(retry)
        return self._replace(tries=tries, delay_ms=delay_ms, delay_max_ms=delay_max_ms, on=on)

    def encode(self) -> bytes:
        return codec.dumps(list(self if self.origin else self[:-1]))


def retry_fields(retry: Retry) -> tuple[int, int, int, str]:
    """Return a policy as it is stored: attempts, first and longest delay in ms, and class name."""
    names = " ".join(map(class_name, error_classes(retry.on))) or "none"
    on = "" if retry.on is Exception else names
    return retry.tries, int(retry.delay * 1000), int(retry.delay_max * 1000), on


def hook_of(key: str, message: DurableMessage) -> str:
    """Return the `kind` of a stored hook call, or "" for a message. Only the key can be trusted."""
    return HOOKS.get(message.method, "") if key.split("*")[1].startswith("on_") else ""


def sender_of(key: str, message: DurableMessage) -> str:
    """Return the sender that a dead letter shows."""
    if message.sender or message.origin:
        return message.sender or message.origin
    # 0.5.0 stored no `origin`, and only the letters of clients in this line.
    return CLIENT if key.split("*")[1] == CLIENT else ""


def read_message(data: bytes) -> DurableMessage | None:
    """Decode a stored message. Returns None once it has been handled."""
    row: Any = read_stamped(data)[1]
    return None if row is None else from_fields(DurableMessage, codec.loads(row))


def waits(data: bytes) -> bool:
    """Whether a record holds a message that is to be handled."""
    message = read_message(data)
    return message is not None and not message.why


def precedes_stop(machine: Machine, key: str, life: float = math.inf) -> bool:
    """Return whether a message's agent has stopped since the message was stored or retried.

    The `life` of the running agent saves a disk read for the messages that follow its start.
    """
    row = machine.kv_get(key, AGENT_MESSAGES)
    stop = row and row.mod_revision < life and machine.kv_get(target_of(key), STOPPED_AGENTS)
    return bool(stop and row and row.mod_revision < stop.mod_revision)


def key_of(target: str, life: int, epoch: int, number: int, priority: str = "normal") -> str:
    """Return a message's key. `life` and `epoch` are the sender's, and `number` is its host's
    counter. Each priority has its own line.
    """
    suffix = "" if priority == "normal" else f".{priority}"
    return f"{target}*{life:x}{suffix}*{epoch:016x}{number:010x}"


def dead_key(message: DurableMessage, key: str) -> str:
    """Return the key that lists a dead letter. These keys sort oldest first."""
    return f"{message.at_ms:012x}*{key}"


def list_as_dead(message: DurableMessage, key: str, kind: str) -> commands.Command:
    """Return the write that lists a dead letter. `kind` is its agent's class, or "" if unknown."""
    return commands.put(dead_key(message, key), codec.dumps([0, kind.encode()]), ns=DEAD)


def target_of(key: str) -> str:
    return key.partition("*")[0]


def line_of(key: str) -> str:
    """Return the key prefix of all messages from this sender to this agent."""
    return key[: key.rindex("*") + 1]
