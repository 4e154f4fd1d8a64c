# pyright: basic, reportMissingImports=false
"""Runs three Ray nodes on loopback, each with an actor that generates load.

Actors follow Ray's documentation and defaults: each is a separate process with plain methods, so it
handles one call at a time. `NodeAffinitySchedulingStrategy` places them. Ray stops with this
process and keeps its files in the harness's folder.

Run by the harness, in Ray's own Python: `ray_worker.py '{"folder", "hosts"}'`. That Python is
too old to import quorate, so this program speaks the protocol of `chaos/process/json_lines.py`
itself, and imports the shared load generator as a top-level module.
"""

import asyncio
import contextlib
import json
import os
import signal
import sys
import time
from pathlib import Path
from typing import Any

SETTINGS: dict[str, Any] = json.loads(sys.argv[1]) if len(sys.argv) > 1 else {}
LOAD_FOLDER = str(Path(__file__).resolve().parent.parent / "load")
sys.path.append(LOAD_FOLDER)
if SETTINGS:
    os.environ["PYTHONPATH"] = LOAD_FOLDER  # for the processes of the actors
    os.environ.update(RAY_USAGE_STATS_ENABLED="0", RAY_TMPDIR=SETTINGS["folder"])
    (Path(SETTINGS["folder"]) / "ray").mkdir(parents=True, exist_ok=True)

import ray  # noqa: E402
from failover_calls import Call, Command, WatchCommands  # noqa: E402
from ray.cluster_utils import Cluster  # noqa: E402
from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy  # noqa: E402

LOOPBACK = ("127.0.0.2", "127.0.0.3", "127.0.0.4")
"""One loopback address per node, because Ray replaces 127.0.0.1 with the external address."""
CPUS_A_NODE = 64
TRIES_MAX = 100
STORE_BYTES = 100 * 1024 * 1024
LINE_BYTES_MAX = 16 << 20
CALLER_COMMANDS = ("watch", "hurry", "watched", "unwatch")


class Counter:
    """Keeps a counter in memory."""

    def __init__(self) -> None:
        self.count = 0
        self.node = ray.get_runtime_context().get_node_id()

    def bump(self) -> list[Any]:
        self.count += 1
        return [self.node, self.count]


class Caller(WatchCommands):
    """An async actor that generates the load of one node."""

    def __init__(self, hosts: dict[str, str]) -> None:
        self.hosts = hosts
        self.counter = ray.remote(num_cpus=0, max_restarts=-1)(Counter)

    async def do(self, name: str, command: Command) -> Any:
        return await getattr(self, name)(command)

    async def rename(self, hosts: dict[str, str]) -> None:
        self.hosts = hosts

    def call(self, name: str, op: str) -> Call:
        handle = ray.get_actor(name)

        async def bump(_: int) -> list[Any]:
            node, count = await handle.bump.remote()
            return [self.hosts.get(node, node), count]

        return bump

    async def make(self, command: Command) -> list[str]:
        """Start actors on a node, and kill any that Ray places elsewhere.

        Strict affinity would prevent a restart on another node, and soft affinity is not always
        followed.
        """
        place = NodeAffinitySchedulingStrategy(node_id=command["node"], soft=True)
        kept: list[str] = []
        for n in range(TRIES_MAX):
            name = f"{command['prefix']}/{command['host']}/{n}"
            kind = self.counter.options(name=name, lifetime="detached", scheduling_strategy=place)
            handle = kind.remote()
            node, _ = await handle.bump.remote()
            if node == command["node"]:
                kept.append(name)
            else:
                ray.kill(handle)
            if len(kept) == command["count"]:
                return kept
        raise LookupError(f"{len(kept)} of {TRIES_MAX} actors came up on the node that was named")


class Driver:
    """Manages the nodes and forwards commands to their callers."""

    def __init__(self) -> None:
        self.cluster: Any = None
        self.nodes: dict[str, Any] = {}
        self.callers: dict[str, Any] = {}

    def start(self) -> None:
        hosts = SETTINGS["hosts"]
        self.cluster = Cluster()
        for host in hosts:
            self.nodes[host] = self._add_node(host)
        ray.init(
            address=self.cluster.address,
            namespace="bench",
            log_to_driver=False,
            _node_ip_address=LOOPBACK[0],
        )
        for host in hosts:
            self._add_caller(host)
        self._rename()

    def _add_node(self, host: str) -> Any:
        number = SETTINGS["hosts"].index(host)
        more = {} if number else {"include_dashboard": False}
        return self.cluster.add_node(
            num_cpus=CPUS_A_NODE,
            object_store_memory=STORE_BYTES,
            node_ip_address=LOOPBACK[number],
            **more,
        )

    def _names(self) -> dict[str, str]:
        return {node.node_id: host for host, node in self.nodes.items()}

    def _add_caller(self, host: str) -> None:
        place = NodeAffinitySchedulingStrategy(node_id=self.nodes[host].node_id, soft=False)
        kind = ray.remote(num_cpus=0)(Caller)
        self.callers[host] = kind.options(scheduling_strategy=place).remote(self._names())

    def _rename(self) -> None:
        ray.get([caller.rename.remote(self._names()) for caller in self.callers.values()])

    def handlers(self) -> dict[str, Any]:
        handed = {name: self._handed(name) for name in CALLER_COMMANDS}
        own = ("make", "kill_node", "renew_node")
        return {**handed, **{name: getattr(self, name) for name in own}}

    def _handed(self, name: str) -> Any:
        async def hand(command: Command) -> Any:
            return await self.callers[command["host"]].do.remote(name, command)

        return hand

    async def make(self, command: Command) -> list[str]:
        command["node"] = self.nodes[command["host"]].node_id
        caller = self.callers.get(command["host"]) or next(iter(self.callers.values()))
        return await caller.do.remote("make", command)

    async def kill_node(self, command: Command) -> None:
        """Send SIGKILL to the node and all its processes."""
        node = self.nodes[command["host"]]
        for pid in self._pids(node):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        self.callers.pop(command["host"], None)

    async def renew_node(self, command: Command) -> None:
        """Replace a killed node with a new one."""
        host = command["host"]
        self.cluster.remove_node(self.nodes[host], allow_graceful=False)
        self.nodes[host] = self._add_node(host)
        self._add_caller(host)
        await asyncio.gather(*(one.rename.remote(self._names()) for one in self.callers.values()))

    def _pids(self, node: Any) -> list[int]:
        """Return the node's processes, including the raylet, and their children."""
        own = [info.process.pid for infos in node.all_processes.values() for info in infos]
        parents = _parents()
        return own + [pid for pid, parent in parents.items() if parent in own]


def _parents() -> dict[int, int]:
    found: dict[int, int] = {}
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit():
            with contextlib.suppress(OSError):
                fields = (entry / "stat").read_text().rpartition(")")[2].split()
                found[int(entry.name)] = int(fields[1])
    return found


def emit(kind: str, **fields: Any) -> None:
    with contextlib.suppress(BrokenPipeError):  # the end of the input stops this process
        print(json.dumps({"k": kind, **fields}), flush=True)


async def answer(handlers: dict[str, Any], command: Command) -> None:
    began = time.monotonic()
    try:
        outcome = {"ok": True, "result": await handlers[command["do"]](command)}
    except Exception as error:
        outcome = {"ok": False, "error": type(error).__name__, "text": str(error)}
    took_ms = round((time.monotonic() - began) * 1000, 1)
    emit("answer", id=command.get("id"), began=began, took_ms=took_ms, **outcome)


async def serve(handlers: dict[str, Any]) -> None:
    """Run the harness's commands concurrently, until `stop` or the end of the input."""
    reader = asyncio.StreamReader(limit=LINE_BYTES_MAX)
    loop = asyncio.get_running_loop()
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
    emit("ready", pid=os.getpid())
    running: set[asyncio.Task[None]] = set()  # `asyncio.run` cancels those that are left
    while (line := await reader.readline()).endswith(b"\n"):
        if (command := json.loads(line))["do"] == "stop":
            return
        task = loop.create_task(answer(handlers, command))
        running.add(task)
        task.add_done_callback(running.discard)


def main() -> None:
    driver = Driver()
    driver.start()
    try:
        asyncio.run(serve(driver.handlers()))
    finally:
        ray.shutdown()
        driver.cluster.shutdown()


if __name__ == "__main__":
    main()
