"""User-defined subjects, as selected by `--subject module:Class`."""

import asyncio

from quorate.chaos.virtual.subject import Subject
from quorate.core.errors import QuorateError


class Greetings(Subject):
    """Each host repeatedly writes its own key. Acknowledged writes must survive."""

    def __init__(self, world, options):
        super().__init__(world, options)
        self.written = {}
        self.answered = 0
        self.over = self.reading = False
        self.read = None
        self.open = {}

    def on_process(self, machine):
        machine.spawn(self._write(machine))

    async def _write(self, machine):
        number = 1000 * machine.lives
        while not self.over:
            number += 1
            self.open[machine.id] = True
            try:
                await machine.host.kv.put(f"greeting/{machine.id}", number, timeout=1)
                self.answered += 1
                self.written[machine.id] = number
            except QuorateError:
                pass
            self.open[machine.id] = False
            await asyncio.sleep(0.1)

    def on_killed(self, machine):
        self.open[machine.id] = False

    def calm(self):
        self.over = True

    def missing(self):
        """Read all keys at the end."""
        leader = self.world.leader()
        if leader is not None and not self.reading and not any(self.open.values()):
            self.reading = True
            leader.spawn(self._read(leader.host))
        return "" if self.read is not None else "nobody has read the greetings"

    async def _read(self, host):
        try:
            self.read = {record.key: record.value for record in await host.kv.range("greeting/")}
        except QuorateError:
            self.reading = False

    def judge(self):
        return [
            f"{host_id} wrote {number}, and there is {self.read.get('greeting/' + host_id)}"
            for host_id, number in self.written.items()
            if self.read.get(f"greeting/{host_id}", 0) < number
        ]

    def counts(self):
        return {"answered": self.answered}


class Touchy(Greetings):
    """Reports a violation if a host was killed while another one was partitioned."""

    def look(self):
        network, machines = self.world.network, self.world.machines
        down = [machine.id for machine in machines.values() if machine.incarnation is None]
        apart = [
            host_id
            for host_id in machines
            if host_id not in down and all(link.fault.blocked for link in network.of(host_id))
        ]
        if down and apart:
            self.world.find(f"{down[0]} is down and {apart[0]} is alone")
