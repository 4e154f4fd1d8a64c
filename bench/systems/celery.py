"""Celery with three worker processes, on quorate or on the Redis of the other benchmarks.

Either is the broker and the result backend, and syncs every write. As in a quorate queue, a job is
acknowledged after it has run, and its caller waits for its result.
"""

import asyncio
import sys
from importlib.metadata import version
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from quorate.bench.load.closed_loop import Load, together
from quorate.bench.systems import peer_python
from quorate.bench.systems.base import Missing, System, Work
from quorate.bench.systems.processes import HOSTS
from quorate.bench.systems.quorate_http import AdminGroup
from quorate.bench.systems.redis import PRIMARY, Redis
from quorate.core.version import VERSION

PEER = peer_python.Peer("celery", ("celery[redis]==5.7.0",), ("3.15",))
PROGRAM = Path(__file__).parent.parent / "peers" / "celery_jobs.py"
CALLERS = tuple(f"caller-{host}" for host in HOSTS)
START_TIMEOUT_S = 120.0
SETUP = {
    "workers": "three processes, solo pool, late acknowledgement, prefetch of 64 each",
    "load": "three processes that share the callers: delay(), then get()",
}


class _Application(System):
    """Three workers and three calling processes."""

    async def _start_application(self, python: str, url: str) -> None:
        program = [python, str(PROGRAM), url]
        for host in HOSTS:
            await self._start_server(f"worker-{host}", [*program, f"worker-{host}"])
        await asyncio.gather(
            *(self._start_worker(name, program, timeout_s=START_TIMEOUT_S) for name in CALLERS)
        )
        await self.all("ready", CALLERS, workers=len(HOSTS), timeout_s=START_TIMEOUT_S)

    async def load(self, work: Work) -> Load:
        return together(await self._shared_load("load", CALLERS[: work.in_flight], work.fields()))


class Celery(_Application, Redis):
    """The application on the Redis servers."""

    name = "celery"
    only_for = ("celery",)

    @classmethod
    def check(cls) -> None:
        Redis.check()
        peer_python.interpreter(PEER)

    @classmethod
    def configuration(cls) -> dict[str, Any]:
        return {"version": peer_python.versions(PEER), **SETUP}

    async def _start(self) -> None:
        await super()._start()
        url = f"redis://{self.peers[PRIMARY]}"
        await self._start_application(str(peer_python.interpreter(PEER)), url)


class CeleryOnQuorate(_Application, AdminGroup):
    """The same application on three quorate hosts, which it reaches through clients."""

    name = "celery-quorate"
    only_for = ("celery",)

    @classmethod
    def check(cls) -> None:
        if find_spec("celery") is None:
            raise Missing(
                'Celery is missing: in a checkout of quorate, run pip install ".[celery]"'
            )

    @classmethod
    def configuration(cls) -> dict[str, Any]:
        return {"version": f"{VERSION}, Celery {version('celery')}", **SETUP}

    async def _start(self) -> None:
        await super()._start()
        # As with Redis, all processes connect to the server that accepts the writes.
        url = f"quorate://{self.admins[await self.leader()]}"
        await self._start_application(sys.executable, url)
