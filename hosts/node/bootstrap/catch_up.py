"""Notices when a new or copied data folder has caught up with the group's state.

Until then, the host knows neither the group's keys nor which store keys it should have.
"""

from typing import Final

from quorate.core.calls.retry import Backoff
from quorate.core.errors import QuorateError
from quorate.core.group.group import Group
from quorate.core.group.task_set import TaskSet
from quorate.hosts.node.datadir.folder import DataFolder, completion, latest_configuration
from quorate.hosts.node.stores.stores import Stores

RETRY_S: Final = 0.1


class CatchUp:
    """Sets `Group.lacks_state` and `Stores.is_behind` at the start, and clears them."""

    def __init__(self, folder: DataFolder, group: Group, stores: Stores, tasks: TaskSet) -> None:
        self._folder = folder
        self._group = group
        self._stores = stores
        self._tasks = tasks
        journal = folder.journal
        members = latest_configuration(journal).members
        if not members:
            journal.set_new(True)
        group.lacks_state = journal.is_new
        stores.is_behind = self._is_due = journal.is_new or bool(journal.doubt and members[1:])

    def on_members(self) -> None:
        """Begin to catch up, now that the host is in a group."""
        if not self._is_due:
            return
        self._is_due = False
        if self._group.lacks_state and not self._folder.journal.is_new:  # it has bootstrapped
            self._group.lacks_state = False
            self._stores.on_caught_up()
        else:
            self._tasks.spawn(self._catch_up())

    async def _catch_up(self) -> None:
        while True:
            # The majority is lost or the disk is full. Both are reported elsewhere.
            async with Backoff(RETRY_S, on=QuorateError):
                await self._group.read_point("linearizable", None)
                self._stores.refresh()  # if this opens them, they must still record their refill
                self._stores.on_caught_up()
                await completion(self._folder.state.flush)
                self._folder.journal.set_new(False)
                return
