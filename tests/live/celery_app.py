"""The Celery application of `test_celery.py`. Each run of a task leaves a line in a file."""

import asyncio
import os
import signal
import time
from pathlib import Path
from typing import Any

from celery import Celery, chord
from celery.worker.control import control_command

import quorate.celery
from quorate.hosts.adapters.celery import client_connection


def make_app(url: str, folder: Path) -> Celery:
    app = Celery("tests", broker=url, backend=url)
    app.conf.update(task_acks_late=True, task_reject_on_worker_lost=True)
    task = app.task

    def note(name: str) -> None:
        with (folder / name).open("a") as file:
            file.write(f"{os.getpid()}\n")

    @task(name="add", shared=False)
    def add(x: Any, y: Any) -> Any:
        return x + y

    @task(name="total", shared=False)
    def total(values: list[Any], name: str) -> list[Any]:
        note(name)
        return values

    @task(name="mark", shared=False)
    def mark(name: str) -> float:
        note(name)
        return time.time()

    @task(name="hold", bind=True, shared=False)
    def hold(self: Any, name: str, gate: str) -> str:
        """Run until the file `gate` exists."""
        self.update_state(state="HOLDING")
        note(name)
        until = time.monotonic() + 300
        while not (folder / gate).exists() and time.monotonic() < until:
            time.sleep(0.05)
        return name

    @task(name="flaky", bind=True, shared=False)
    def flaky(self: Any) -> int:
        if self.request.retries < 2:
            raise self.retry(countdown=0.1)
        return self.request.retries

    @task(name="replaced", bind=True, shared=False)
    def replaced(self: Any, name: str) -> None:
        raise self.replace(chord([add.s(1, 1), add.s(2, 2)], total.s(name)))

    @task(name="grow", bind=True, shared=False)
    def grow(self: Any) -> int:
        self.add_to_chord(add.s(5, 5))
        return 1

    @task(name="outage", bind=True, shared=False)
    def outage(self: Any) -> int:
        """Make the next calls of this process fail for longer than Celery repeats a publish."""
        call, failures = (
            client_connection.Link.call,
            [quorate.NoQuorum("the timeout has passed")] * 10,
        )

        def fail(*args: Any) -> Any:
            if failures:
                raise failures.pop()
            return call(*args)

        client_connection.Link.call = fail
        if not self.request.retries:
            raise self.retry(countdown=0)
        return self.request.retries

    @task(name="claim", bind=True, shared=False)
    def claim(self: Any, name: str, gate: str) -> None:
        """Store a success early, and then run until the file `gate` exists."""
        self.update_state(state="SUCCESS")
        note(name)
        until = time.monotonic() + 300
        while not (folder / gate).exists() and time.monotonic() < until:
            time.sleep(0.05)

    @task(name="sees_loop", shared=False)
    def sees_loop() -> bool:
        """Return whether Django's ORM and `asyncio.run` would refuse to work here."""
        return asyncio._get_running_loop() is not None

    @task(name="die", shared=False)
    def die(name: str) -> None:
        note(name)
        os.kill(os.getpid(), signal.SIGKILL)

    @task(name="early", acks_late=False, track_started=True, shared=False)
    def early(name: str, dies: bool = False) -> None:
        (die if dies else note)(name)

    @task(name="hold_early", acks_late=False, ignore_result=True, shared=False)
    def hold_early(name: str, gate: str) -> None:
        note(name)
        until = time.monotonic() + 300
        while not (folder / gate).exists() and time.monotonic() < until:
            time.sleep(0.05)

    @control_command()
    def break_connection(state: Any) -> None:
        """Make the worker close its channel and connect again, as after an outage."""
        state.consumer.connection.transport.inbox.put(quorate.NoQuorum("the timeout has passed"))

    return app


if url := os.environ.get("CELERY_TEST_URL"):
    app = make_app(url, Path.cwd())
