"""Injected bugs that let a message pass a guaranteed tell."""

from quorate.chaos.selftest.mutants.mutant import do_nothing, mutant
from quorate.hosts.agents.messaging.tell_queues import TellQueues
from quorate.hosts.agents.reminders.durable_messages import DurableMessages

MUTANTS = (
    mutant("order", "queued-tells-passed", (TellQueues, "send_ahead", do_nothing)),
    mutant("order", "stored-tells-passed", (DurableMessages, "take_earlier", do_nothing)),
)
