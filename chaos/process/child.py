"""The parent side of the protocol in `json_lines`: starts, commands and stops a process.

Invariants:
- A child runs in its own process group, so Ctrl-C reaches only the parent.
- A child does not outlive its parent.
- Every command has a deadline.
- The output of a killed child is read up to its last complete line.
"""

import asyncio
import ctypes
import itertools
import json
import os
import signal
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from quorate.chaos.process import json_lines
from quorate.chaos.process.environment import child_environment
from quorate.chaos.process.errors import ChildFailed
from quorate.core.system.tasks import resolve, shield

START_S = 30.0
COMMAND_S = 30.0
STOP_S = 60.0
QUOTE_CHARACTERS_MAX = 2_000
PR_SET_PDEATHSIG = 1

Event = dict[str, Any]

# Looked up in advance, so that little code runs between fork and exec.
_prctl = ctypes.CDLL(None).prctl if sys.platform == "linux" else None


def die_with_parent() -> None:
    """Have the kernel kill this process when its parent dies. Call it between fork and exec.

    This works even if the parent gets SIGKILL or the child is paused. On systems other than Linux
    it does nothing, and a worker exits when its input closes.
    """
    if _prctl is not None:
        _prctl(PR_SET_PDEATHSIG, signal.SIGKILL)


def python_command(module: str, settings: Mapping[str, Any] | None = None) -> list[str]:
    """Return the command that runs `module` in this Python, with `settings` as a JSON argument."""
    return [sys.executable, "-m", module, *([] if settings is None else [json.dumps(settings)])]


@dataclass(eq=False, repr=False)
class Child:
    """A child process. Create one with `start` or `spawn`."""

    name: str
    _process: asyncio.subprocess.Process
    _quoted_log: Path | None
    _on_event: Callable[[Event], None] | None
    _signals_group: bool = False

    def __post_init__(self) -> None:
        self.pid = self._process.pid
        self._last_error = ""
        self._ids = itertools.count(1)
        self._replies: dict[int | None, asyncio.Future[Event]] = {}
        self._ready: asyncio.Future[Event] = asyncio.get_running_loop().create_future()
        self._ready.add_done_callback(lambda done: done.exception())  # it may never be awaited
        self._reading = asyncio.ensure_future(self._read())

    @classmethod
    async def spawn(
        cls,
        name: str,
        command: Sequence[str],
        *,
        log: Path,
        on_event: Callable[[Event], None] | None = None,
        protocol: bool = True,
        quote_log: bool = True,
        kill_orphan: bool = True,
        checkout: Path | None = None,
        env: Mapping[str, str] | None = None,
        cwd: Path | None = None,
        signals_group: bool = False,
    ) -> Child:
        """Start a process without waiting until it is ready.

        Args:
            name: The name of the process in error messages.
            command: The program and its arguments.
            log: The file to which its standard error is appended.
            on_event: Receives every event that the process writes, including answers.
            protocol: False for a server that takes no commands. All its output goes to `log`.
            quote_log: Whether error messages include the end of `log`.
            kill_orphan: Whether the kernel kills the process when the parent dies. Pass False for
                a worker that must stop its own children when its input ends.
            checkout: Another source tree of quorate, in which the process runs.
            env: Further environment variables.
            cwd: The folder in which the process runs.
            signals_group: Whether its whole process group gets each signal, as a launcher needs.
        """
        with log.open("ab") as errors:
            process = await asyncio.create_subprocess_exec(
                *command,
                stdin=asyncio.subprocess.PIPE if protocol else asyncio.subprocess.DEVNULL,
                stdout=asyncio.subprocess.PIPE if protocol else errors,
                stderr=errors,
                limit=json_lines.LINE_BYTES_MAX,
                env={**child_environment(checkout), **(env or {})},
                cwd=cwd or checkout,
                start_new_session=True,
                preexec_fn=die_with_parent if kill_orphan else None,
            )
        return cls(name, process, log if quote_log else None, on_event, signals_group)

    @classmethod
    async def start(
        cls,
        name: str,
        command: Sequence[str],
        *,
        log: Path,
        timeout_s: float = START_S,
        **options: Any,
    ) -> Child:
        """Start a worker as `spawn` does, and wait until it is ready.

        Raises:
            ChildFailed: The worker exited, or was not ready within `timeout_s` and was killed.
        """
        child = await cls.spawn(name, command, log=log, **options)
        try:
            await child.wait_ready(timeout_s)
        except BaseException:
            await child.kill()
            raise
        return child

    @property
    def alive(self) -> bool:
        return self._process.returncode is None

    def check_alive(self) -> None:
        """Raise `ChildFailed` if the process has exited."""
        if not self.alive:
            raise self._failure("ended")

    def _failure(self, what: str) -> ChildFailed:
        text = f"{self.name} {what}"
        if self._quoted_log is not None:
            with suppress(OSError):
                if logged := self._quoted_log.read_text(errors="replace").strip():
                    text += f"; its standard error: …{logged[-QUOTE_CHARACTERS_MAX:]}"
        return ChildFailed(text)

    # --- events -----------------------------------------------------------------------------------

    async def _read(self) -> None:
        if self._process.stdout is None:
            return
        try:
            while line := await self._process.stdout.readline():
                if (event := json_lines.decode(line)) is not None:  # libraries may print other text
                    self._dispatch(event)
        finally:
            for future in (self._ready, *self._replies.values()):
                if not future.done():
                    future.set_exception(self._failure(f"ended{self._last_error}"))

    def _dispatch(self, event: Event) -> None:
        kind = event.get("k")
        if kind == "ready" and not self._ready.done():
            self._ready.set_result(event)
        elif kind == "error":
            self._last_error = f": {event.get('text')}"
        elif kind == "answer":
            reply = self._replies.get(event.get("id"))
            resolve(reply, event)
        if self._on_event is not None:
            self._on_event(event)

    async def wait_ready(self, timeout_s: float = START_S) -> Event:
        """Return the `ready` event.

        Raises:
            ChildFailed: The process exited first, or `timeout_s` passed.
        """
        try:
            async with asyncio.timeout(timeout_s):
                return await shield(self._ready)
        except TimeoutError:
            raise self._failure(f"was not ready within {timeout_s:g} s") from None

    # --- commands ---------------------------------------------------------------------------------

    def send(self, do: str, **fields: Any) -> None:
        """Send a command without waiting for the answer. Does nothing if the process has exited."""
        if self.alive and self._process.stdin is not None:
            with suppress(ConnectionError, RuntimeError):
                self._process.stdin.write(json_lines.command(do, **fields))

    async def request(self, do: str, timeout_s: float = COMMAND_S, **fields: Any) -> Event:
        """Send a command and return the `answer` event, which may have `ok: false`.

        Raises:
            ChildFailed: The process is not running, exited, or did not answer within `timeout_s`.
        """
        if not self.alive or self._reading.done():
            raise self._failure("is not running")
        number = next(self._ids)
        reply = self._replies[number] = asyncio.get_running_loop().create_future()
        try:
            self.send(do, id=number, **fields)
            async with asyncio.timeout(timeout_s):
                return await reply
        except TimeoutError:
            raise self._failure(f"did not answer {do!r} within {timeout_s:g} s") from None
        finally:
            del self._replies[number]

    async def call(self, do: str, timeout_s: float = COMMAND_S, **fields: Any) -> Any:
        """Send a command and return its result.

        Raises:
            ChildFailed: The command failed, or `request` did.
        """
        answer = await self.request(do, timeout_s, **fields)
        if not answer["ok"]:
            reason = ": ".join(answer[key] for key in ("error", "text") if key in answer)
            raise ChildFailed(f"{self.name}: {reason}")
        return answer["result"]

    # --- signals ----------------------------------------------------------------------------------

    def signal(self, number: int) -> None:
        """Send a signal to the process, unless it has exited."""
        with suppress(ProcessLookupError):
            if self._signals_group and self.alive:
                os.killpg(self.pid, number)
            else:
                self._process.send_signal(number)

    def pause(self) -> None:
        """Pause the process with SIGSTOP. Its sockets stay open."""
        self.signal(signal.SIGSTOP)

    def resume(self) -> None:
        """Resume the process with SIGCONT."""
        self.signal(signal.SIGCONT)

    def kill_nowait(self) -> None:
        """Send SIGKILL to the whole process group, without waiting."""
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(self.pid, signal.SIGKILL)

    async def wait(self) -> int:
        """Wait for the process to exit, read its remaining output, and return its exit code."""
        code = await self._process.wait()
        await shield(self._reading)
        self._close_input()
        return code

    async def kill(self) -> int:
        """Kill the process group and read the remaining output. Return the exit code."""
        self.kill_nowait()
        return await self.wait()

    async def terminate(self, within_s: float = STOP_S, number: int | None = None) -> int:
        """Send SIGTERM or the signal `number`, and kill after `within_s`. Return the exit code."""
        self.resume()
        self.signal(number or signal.SIGTERM)
        return await self._end(within_s)

    async def stop(self, within_s: float = STOP_S) -> int:
        """Send `stop` and close the input, and kill after `within_s`. Return the exit code."""
        self.resume()
        self.send("stop")
        self._close_input()
        return await self._end(within_s)

    def _close_input(self) -> None:
        if self._process.stdin is not None:
            self._process.stdin.close()

    async def _end(self, within_s: float) -> int:
        if not self.alive:  # its ID may belong to another process by now
            return await self.wait()
        with suppress(TimeoutError):
            async with asyncio.timeout(within_s):
                await self.wait()
        return await self.kill()  # also ends the processes that it left in its group


async def kill_all(children: Iterable[Child]) -> None:
    """Kill all the processes concurrently."""
    await asyncio.gather(*(child.kill() for child in children))
