"""Runs a test in a child process, so that parallel tests do not share an event loop.

The parent sends the options as one line of JSON. When that pipe closes, the test ends as if
interrupted and writes its results. Progress goes to standard error, and the result to `run.json`.
"""

import asyncio
import json
import sys
from pathlib import Path

from quorate.chaos.live.runner.options import RunOptions
from quorate.chaos.live.runner.progress import Echo
from quorate.chaos.live.runner.runner import Run
from quorate.chaos.live.runner.suite import Outcome
from quorate.core.errors import QuorateError
from quorate.core.system.tasks import shield
from quorate.hosts.settings.loop import run as run_loop

LINE_BYTES_MAX = 1 << 20
PIPE = asyncio.subprocess.PIPE


async def run_apart(options: RunOptions, echo: Echo) -> Outcome:
    """Run a test in a child process. If cancelled, wait for the child to finish first."""
    child = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", __spec__.name),
        stdin=PIPE,
        stdout=PIPE,
        stderr=PIPE,
        limit=LINE_BYTES_MAX,
        start_new_session=True,  # Ctrl-C is for the parent, which then closes the pipe
    )
    assert child.stdin is not None and child.stdout is not None and child.stderr is not None
    stderr = asyncio.ensure_future(_forward_lines(child.stderr, echo))
    stdout = asyncio.ensure_future(child.stdout.read())
    child.stdin.write(json.dumps(options.as_dict()).encode() + b"\n")
    ended = asyncio.ensure_future(asyncio.gather(child.wait(), stderr, stdout))
    try:
        await shield(ended)
    except asyncio.CancelledError:
        child.stdin.close()
        await ended
        raise
    folder = stdout.result().decode().strip()
    if child.returncode != 0 or not folder:
        last = stderr.result() or f"the run ended with exit code {child.returncode}"
        return Outcome("invalid", reasons=(last,))
    return Outcome.of(json.loads((Path(folder) / "run.json").read_text(encoding="utf-8")))


async def _forward_lines(stream: asyncio.StreamReader, echo: Echo) -> str:
    """Forward the child's progress lines, and return the last one."""
    text = ""
    while line := await stream.readline():
        text = line.decode(errors="replace").rstrip()
        echo(text)
    return text


async def _child() -> int:
    """Read the options, run the test, and print its folder."""
    loop = asyncio.get_running_loop()
    reader = asyncio.StreamReader(limit=LINE_BYTES_MAX)
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
    options = RunOptions(**json.loads(await reader.readline()))
    scenario = asyncio.ensure_future(Run(options, _echo).go())
    parent = asyncio.ensure_future(reader.read())
    parent.add_done_callback(lambda _: scenario.cancel())
    try:
        result = await scenario
    except QuorateError as error:
        _echo(f"{type(error).__name__}: {error}")
        return 1
    print(result.folder, flush=True)
    return 0


def _echo(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


if __name__ == "__main__":
    sys.exit(run_loop(_child()))
