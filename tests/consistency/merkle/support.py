"""Code that is shared by the tests of this folder."""

import random
from typing import Any

from quorate.consistency.merkle.exchange import Exchange, ExchangeConfig
from quorate.consistency.merkle.initiator import Report
from quorate.consistency.replica.definitions import StoreDef
from tests.consistency.merkle.simulated_hosts import Network
from tests.consistency.replica.replica_tools import ReplicaCluster


class Split:
    """Two hosts whose logs do not reach each other; only exchanges do."""

    def __init__(
        self,
        definitions: tuple[StoreDef, ...] = (StoreDef("s"),),
        config: ExchangeConfig | None = None,
    ) -> None:
        self.config = config
        self.town = ReplicaCluster("a", "b", definitions=definitions)
        self.network = Network(self.town.queue, random.Random(1))
        self.exchanges: dict[str, Exchange] = {}
        for host in ("a", "b"):
            self.attach(host)

    def attach(self, host: str) -> None:
        place = self.town[host]
        assert place.incarnation is not None
        self.exchanges[host] = exchange = Exchange(
            place.replica,
            send=self.network.sender(host),
            clock=place.incarnation,
            scheduler=place.incarnation,
            rng=random.Random(2),
            config=self.config,
        )
        self.network.receive[host] = exchange.on_message

    def sync(self) -> Report:
        reports: list[Report] = []
        stores = sorted({name for host in "ab" for name in self.town[host].replica.stores()})
        assert self.exchanges["a"].start("b", stores, range(256), reports.append)
        self.town.queue.run_until(self.town.queue.now + 60, lambda: bool(reports))
        return reports[0]

    def operate(self, host: str, key: str, kind: str, op: str, *args: Any) -> None:
        self.town[host].replica.operate("s", key, kind, op, list(args))
