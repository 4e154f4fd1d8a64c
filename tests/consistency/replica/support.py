"""Code that is shared by the tests of this folder."""

import random
from collections.abc import Callable
from pathlib import Path
from typing import Any

from quorate.consistency.replica.definitions import ReplicaConfig, StoreDef
from quorate.consistency.replica.hooks import ReplicaHooks
from quorate.consistency.replica.replica import LOG_TABLES, STATE_TABLES, StoreReplica
from quorate.core.storage.lmdb_engine import LmdbEngine
from quorate.core.storage.state_store import StateStore
from quorate.core.system.clock import SystemClock
from tests.consistency.replica.replica_tools import value_of
from tests.core.storage.storage_tools import ThreadInbox

Values = dict[str, Any]


class Owner(ThreadInbox):
    """The owning thread; what is planned for later never comes: commits happen by request."""

    def call_later(self, delay_s: float, callback: Callable[[], object]) -> Any:
        return self

    def cancel(self) -> None:
        """Timers are never started."""


class Durable(ReplicaHooks):
    seq = 0

    def on_durable(self, seq: int) -> None:
        self.seq = seq


class Opened:
    """A replica on real files."""

    def __init__(self, folder: Path, config: ReplicaConfig | None = None) -> None:
        self.owner = owner = Owner()
        self.log = LmdbEngine(folder / "log", tables=LOG_TABLES, post=owner.post, format_version=1)
        self.state = LmdbEngine(
            folder / "state", tables=STATE_TABLES, post=owner.post, format_version=1
        )
        self.hooks = Durable()
        self.replica = StoreReplica(
            host_id="a",
            log=self.log,
            state=StateStore(self.state, owner, tables=STATE_TABLES),
            send=lambda peer, parts, bulk: False,
            clock=SystemClock(),
            scheduler=owner,
            rng=random.Random(3),
            hooks=self.hooks,
            config=config,
        )
        self.replica.define(StoreDef("s"))

    def values(self) -> Values:
        return {key: value_of(self.replica.read("s", key)) for key in self.replica.keys("s")}

    def close(self) -> None:
        self.replica.stop()
        self.log.close()
        self.state.close()


def found_in(folder: Path) -> Values:
    opened = Opened(folder)
    found = opened.values()
    opened.close()
    return found
