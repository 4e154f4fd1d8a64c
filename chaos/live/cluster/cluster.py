"""A cluster of host processes, and the links between them.

The cluster always stops the processes that it started. It tracks stopped and paused hosts and
in-process faults, so that `heal` can undo them all.
"""

import asyncio
import shutil
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Literal, Self

from quorate.chaos.live.cluster.links import Links, ProxyLinks
from quorate.chaos.live.cluster.relay import RelayLinks
from quorate.chaos.live.toxiproxy.server import ToxiproxyServer
from quorate.chaos.process import records
from quorate.chaos.process.child import COMMAND_S, Child, python_command
from quorate.chaos.process.errors import ChildFailed, LabError
from quorate.core.system.tasks import run_to_completion
from quorate.core.wire.port_allocator import free_ports

OnEvent = Callable[[str, dict[str, Any]], None]
Network = Literal["toxiproxy", "relay", "direct"]
"""What carries the traffic between hosts; see `links.py`."""
WORKER = "quorate.chaos.live.cluster.worker"
START_S = 120.0
"""Allows for a busy machine. An idle one needs about a second."""
ASK_S = 10.0
HEAL_S = 12.0
ASK_AGAIN_S = 0.05
LOG_LINES_SHOWN = 12


class LabCluster:
    """Host processes and their links. Use it with `async with`.

    `hosts` are the initial voters. `settings` are keywords for every `Host`, and `host_settings`
    override them for single hosts. The worker processes run `module`, and receive the extra
    settings in `worker` and the injected bug `plant`. `on_event(host, event)` is called for every
    line that a worker prints. The `network` "toxiproxy" starts its own server unless `server` is
    given.

    Entering the block raises `LabError`, `ToxiproxyMissing` or `ToxiproxyError` on failure.
    """

    def __init__(
        self,
        folder: Path,
        *,
        hosts: Sequence[str],
        settings: Mapping[str, Any] | None = None,
        host_settings: Mapping[str, Mapping[str, Any]] | None = None,
        plant: str | None = None,
        on_event: OnEvent,
        server: ToxiproxyServer | None = None,
        worker: Mapping[str, Any] | None = None,
        module: str = WORKER,
        network: Network = "toxiproxy",
    ) -> None:
        self.folder = folder
        self.hosts: tuple[str, ...] = tuple(hosts)
        self.paused: set[str] = set()
        self.inside: dict[str, set[str]] = {}
        """The names of the active in-process faults, by host."""
        self.events: dict[str, dict[str, Any]] = {}
        """The last `status` line of each host."""
        self._settings = dict(settings or {})
        self._host_settings = host_settings or {}
        self._mutant = plant
        self._worker = dict(worker or {})
        self.module = module
        self._network: Network = network
        self._on_event = on_event
        self._own_server = server is None and network == "toxiproxy"
        self.server = server or ToxiproxyServer(log=folder / "toxiproxy.log")
        self._processes: dict[str, Child] = {}
        self._incarnations = dict.fromkeys(self.hosts, 0)
        self._joining: set[str] = set()
        self._ending: set[str] = set()
        """Hosts that were told to end and may not have ended yet."""
        self._starting = {host: asyncio.Lock() for host in self.hosts}
        self._links: Links | None = None
        self.addresses: dict[str, str] = {}
        self.on_change: Callable[[str, str], object] = lambda _host, _change: None
        """Called with a host and `kill`, `stop`, `pause`, `resume` or `start`."""

    # --- lifecycle --------------------------------------------------------------------------------

    async def __aenter__(self) -> Self:
        (self.folder / "hosts").mkdir(parents=True, exist_ok=True)
        (self.folder / "data").mkdir(exist_ok=True)
        try:
            if self._network == "toxiproxy":
                await self.server.start()
            count = len(self.hosts)
            ports = free_ports(count * count)
            self.addresses = {h: f"127.0.0.1:{ports.pop()}" for h in self.hosts}
            self._links = self._make_links(ports)
            await self._links.open()
            await self._together(self.start_host, self.hosts)
        except BaseException:
            await run_to_completion(self._end())
            raise
        return self

    def _make_links(self, ports: Sequence[int]) -> Links:
        if self._network == "toxiproxy":
            return ProxyLinks(self.server, self.addresses, ports)
        kind = RelayLinks if self._network == "relay" else Links
        return kind(self.addresses)

    async def __aexit__(self, *_: object) -> None:
        await run_to_completion(self._end())

    async def _end(self) -> None:
        processes = list(self._processes.values())
        await asyncio.gather(*(one.stop() for one in processes), return_exceptions=True)
        with suppress(LabError):
            if self._links is not None and not self._own_server:
                await self._links.close()
        if self._own_server:
            await self.server.stop()

    # --- state ------------------------------------------------------------------------------------

    @property
    def links(self) -> Links:
        """The links between the hosts. Raises `LabError` before the cluster is started."""
        if self._links is None:
            raise LabError("the cluster was not started")
        return self._links

    @property
    def up(self) -> set[str]:
        """Hosts whose process runs, paused or not."""
        return {h for h, process in self._processes.items() if process.alive}

    @property
    def down(self) -> set[str]:
        return set(self.hosts) - self.up

    @property
    def answering(self) -> list[str]:
        """Hosts that run and are not paused, in order."""
        return [h for h in self.hosts if h in self.up and h not in self.paused]

    def standing(self, host: str) -> bool:
        """Return whether the kernel reports the host's process as stopped by a signal."""
        pid = self.pid(host)
        if pid is None:
            return False
        try:
            stat = Path(f"/proc/{pid}/stat").read_text(encoding="ascii", errors="replace")
        except OSError:
            return host in self.paused
        return stat.rpartition(")")[2].split()[0] in ("T", "t")

    def pid(self, host: str) -> int | None:
        process = self._processes.get(host)
        return process.pid if process is not None and process.alive else None

    def lives(self, host: str) -> int:
        """Return how many times the host has been started."""
        return self._incarnations[host]

    def log_of(self, host: str) -> Path:
        return self.folder / "hosts" / f"{host}.log"

    def data_of(self, host: str) -> Path:
        return self.folder / "data" / host

    # --- hosts ------------------------------------------------------------------------------------

    def _arguments(self, host: str) -> dict[str, Any]:
        keywords: dict[str, Any] = {
            **self._settings,
            **self._host_settings.get(host, {}),
            "host_id": host,
            "data": str(self.data_of(host)),
            "listen": self.addresses[host],
            "peers": self.addresses,
            "dial": self.links.dial(host),
        }
        if host in self._joining:
            keywords["join"] = True
        return {
            "workload": "",
            "seed": 0,
            "peers": list(self.hosts),
            **self._worker,
            "host": keywords,
            "plant": self._mutant,
            "incarnation": self._incarnations[host],
        }

    async def start_host(self, host: str) -> None:
        """Start a host unless it is running, and wait until it listens.

        Raises `LabError`, with the end of the host's log, if it does not start.
        """
        async with self._starting[host]:
            if host in self._ending and host in self.up:
                await self._processes[host].terminate()
            self._ending.discard(host)
            if host not in self.up:
                await self._start(host)

    async def _start(self, host: str) -> None:
        self._incarnations[host] += 1
        self.inside.pop(host, None)
        self.paused.discard(host)
        process = self._processes[host] = await self._spawn(host)
        try:
            if host in self.hosts:  # a user's client does not speak the protocol
                await process.wait_ready(START_S)
        except ChildFailed as error:
            await process.kill()
            tail = log_tail(self.log_of(host))
            raise LabError(f"host {host!r} did not start: {error}\n{tail}") from error
        self.on_change(host, "start")

    async def _spawn(self, host: str) -> Child:
        return await Child.spawn(
            f"host {host!r}",
            python_command(self.module, self._arguments(host)),
            log=self.log_of(host),
            on_event=partial(self._take, host),
            quote_log=False,
            env=self._environment(host),
        )

    def _environment(self, name: str) -> dict[str, str]:
        """Return the variables that `chaos.record` needs."""
        path = self.folder.absolute() / records.FILE
        return {records.FILE_VARIABLE: str(path), records.PROCESS_VARIABLE: name}

    def _take(self, host: str, event: dict[str, Any]) -> None:
        if event.get("k") == "status":
            self.events[host] = event
        self._on_event(host, event)

    async def kill(self, host: str) -> None:
        """Kill the host with SIGKILL."""
        process = self._process(host)
        if process is not None:
            self.paused.discard(host)
            self._ending.add(host)
            self.on_change(host, "kill")
            await process.kill()

    async def terminate(self, host: str) -> int:
        """Stop the host with SIGTERM. Return its exit code, or 0 if it was not running."""
        process = self._process(host)
        if process is None:
            return 0
        self.paused.discard(host)
        self._ending.add(host)
        self.on_change(host, "stop")
        return await process.terminate()

    async def restart(self, host: str) -> None:
        """Kill the host with SIGKILL and start it again."""
        await self.kill(host)
        await self.start_host(host)

    async def wipe(self, host: str) -> None:
        """Kill the host and erase its data. On its next start, it waits to be added as a member."""
        await self.kill(host)
        shutil.rmtree(self.data_of(host), ignore_errors=True)
        self._joining.add(host)

    def pause(self, host: str) -> None:
        """Pause the host with SIGSTOP."""
        process = self._process(host)
        if process is not None:
            process.pause()
            self.paused.add(host)
            self.on_change(host, "pause")

    def resume(self, host: str) -> None:
        """Resume the host with SIGCONT."""
        process = self._process(host)
        if process is not None:
            process.resume()
            self.on_change(host, "resume")
        self.paused.discard(host)

    def _process(self, host: str) -> Child | None:
        if host not in self._starting:
            raise LabError(f"there is no host {host!r}")
        process = self._processes.get(host)
        return process if process is not None and process.alive else None

    # --- commands ---------------------------------------------------------------------------------

    async def order(
        self, host: str, do: str, timeout_s: float = COMMAND_S, **fields: Any
    ) -> dict[str, Any]:
        """Send a command and return `ok` with the result or the error. Raises `ChildFailed`."""
        process = self._process(host)
        if process is None:
            raise ChildFailed(f"host {host!r} is not running")
        answer = await process.request(do, timeout_s, **fields)
        result: dict[str, Any] = answer.pop("result", {})
        return answer | result

    async def statuses(self) -> dict[str, dict[str, Any]]:
        """Return the current status of each responsive host."""
        return await self._ask_all("status")

    async def _ask_all(self, do: str, **fields: Any) -> dict[str, dict[str, Any]]:
        found: dict[str, dict[str, Any]] = {}

        async def one(host: str) -> None:
            with suppress(ChildFailed):
                found[host] = await self.order(host, do, ASK_S, **fields)

        await self._together(one, self.answering)
        return found

    async def counters(self) -> dict[str, dict[str, Any]]:
        """Return the counters of each host that answers."""
        answers = await self._ask_all("fault", which="counters")
        return {host: answer for host, answer in answers.items() if answer.get("ok")}

    async def leader(self, within_s: float = 5.0) -> str:
        """Return the host that claims leadership in the highest term. Raises `LabError`."""
        until = time.monotonic() + within_s
        while True:
            statuses = await self.statuses()
            leading = [h for h, one in statuses.items() if one.get("role") == "leader"]
            if leading:
                return max(leading, key=lambda h: int(statuses[h].get("term") or 0))
            if time.monotonic() > until:
                raise LabError(f"no leader after {within_s:g} s")
            await asyncio.sleep(ASK_AGAIN_S)

    async def ready(self, within_s: float) -> None:
        """Wait until every host can serve requests. Raises `LabError` otherwise."""

        async def one(host: str) -> None:
            until = time.monotonic() + within_s
            while True:
                left = max(0.1, until - time.monotonic())
                answer = await self.order(host, "ready", left + 1.0, within_s=left)
                if answer.get("ok"):
                    return
                if time.monotonic() > until:
                    text = answer.get("text") or answer.get("error")
                    raise LabError(f"host {host!r} is not ready after {within_s:g} s: {text}")

        await self._together(one, self.hosts)

    async def heal(self) -> None:
        """Restore all links, undo in-process faults, and resume or restart all hosts."""
        for host in list(self.paused):
            self.resume(host)
        await self.links.heal()
        for host, injections in list(self.inside.items()):
            if injections and host in self.up:
                with suppress(ChildFailed):
                    drained = "drain" in injections
                    await self.order(host, "fault", HEAL_S, which="heal", undrain=drained)
        self.inside.clear()
        await self._together(self.start_host, sorted(self.down))

    @staticmethod
    async def _together(work: Callable[[str], Any], hosts: Sequence[str]) -> None:
        """Run `work` for all hosts concurrently. Raise the first error once all have finished."""
        ended = await asyncio.gather(*(work(h) for h in hosts), return_exceptions=True)
        for outcome in ended:
            if isinstance(outcome, BaseException):
                raise outcome


def log_tail(log: Path) -> str:
    """Return the last lines of a log, or nothing if it cannot be read."""
    try:
        text = log.read_text(encoding="utf-8", errors="replace")
    except OSError:
        return ""
    return "\n".join(text.splitlines()[-LOG_LINES_SHOWN:])
