"""Restarts a failed agent that nobody calls, once its pause is over and work is due for it."""

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING

from quorate.core.errors import QuorateError
from quorate.hosts.agents.model.crashes import CRASHES, read_record
from quorate.hosts.agents.model.failed_agents import PAUSE_PREFIX, TRIAL_WAIT_S, check_pause_over
from quorate.hosts.workers.leader_task import LeaderTask

if TYPE_CHECKING:
    from quorate.hosts.agents.messaging.parts import AgentParts
    from quorate.hosts.agents.model.context import AgentContext
    from quorate.hosts.agents.reminders.delivery import Deliveries


class Revival(LeaderTask):
    """Runs on the leader, because a failed agent is not placed again when its host is lost."""

    def __init__(self, context: AgentContext, parts: AgentParts, *sources: Deliveries) -> None:
        super().__init__(context.group, "restart failed agents")
        self._parts = parts
        self._sources = sources

    async def _round(self) -> None:
        machine = self._group.machine
        for row in machine.kv_rows(PAUSE_PREFIX, CRASHES):
            record = machine.agent(read_record(row.value).agent)
            if record and record.status == "failed":
                cls = self._parts.classes.get(record.kind)
                if (cls and cls.cls.eager) or any(one.has_due(record) for one in self._sources):
                    with suppress(QuorateError):  # the next round looks at it again
                        check_pause_over(self._group, record)
                        await self._parts.bindings.restart(record, TRIAL_WAIT_S)
            await asyncio.sleep(0)
