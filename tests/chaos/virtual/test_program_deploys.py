"""A rolling deploy that adds a method or a parameter fails no generated program.

Host `a` has the new release from the start, and the others get it one after the other. The programs
run on new hosts. Each calls a ledger of its own, which begins on an old host.

`QUORATE_PROGRAMS=10000:12000` runs the programs with those seeds.
"""

import os
import random
from collections import Counter
from dataclasses import fields, is_dataclass, replace

import pytest

import quorate
from quorate.chaos.patches import changed
from quorate.chaos.selftest.programs import client, interpreter, simulation, step_functions
from quorate.chaos.selftest.programs.faults import RECOVERY_S, Fault
from quorate.chaos.selftest.programs.generate import generate
from quorate.chaos.selftest.programs.simulation import Options, run_batch
from quorate.chaos.selftest.programs.syntax import Step
from quorate.hosts.agents.migration.code_search import CodeSearch

pytestmark = pytest.mark.slow

DEFAULT_SEEDS = "0:500" if os.environ.get("QUORATE_SOAK") else "0:20"
FIRST_SEED, END_SEED = map(int, os.environ.get("QUORATE_PROGRAMS", DEFAULT_SEEDS).split(":"))
BATCH = min(simulation.BATCH, END_SEED - FIRST_SEED)
OPTIONS = Options(frozenset({"faults", "calls"}), hosts=3)
STEP_CALLS = ("ask a new method", "ask with a new parameter", "tell a new method")
BODY_CALLS = (*STEP_CALLS, "await a new child", "await a child with a new parameter")
CALL_SHARE = 0.3
RESTARTS_S = (3.0, 9.0)
"""When the old hosts stop. Programs start after 2 to 7 s."""


class OldLedger(quorate.Agent):
    kind = "ledger"

    async def entries(self):
        return await self.state.get("calls", default=[])

    async def add(self, entry):
        await self.state.put("calls", [*await self.entries(), entry], consistency="strong")

    @quorate.durable
    async def add_later(self, entry):
        await quorate.step("add", self.add, entry)


class NewLedger(OldLedger):
    kind = "ledger"

    async def add(self, entry, note=""):
        await super().add(entry)

    @quorate.durable
    async def add_later(self, entry, note=""):
        await quorate.step("add", self.add, entry)

    async def append(self, entry):
        await super().add(entry)

    @quorate.durable
    async def append_later(self, entry):
        await quorate.step("add", self.add, entry)


def with_calls(node, rng):
    """Return a syntax tree in which some steps call new code, or are followed by such a call."""
    if isinstance(node, tuple):
        return tuple(with_calls(child, rng) for child in node)
    if not is_dataclass(node):
        return node
    if not isinstance(node, Step):
        return replace(
            node, **{f.name: with_calls(getattr(node, f.name), rng) for f in fields(node)}
        )
    if node.label.startswith("c") or rng.random() > CALL_SHARE:  # cleanup stays short
        return node
    if node.own or rng.random() < 0.5:
        return replace(node, body_call=rng.choice(BODY_CALLS))
    return replace(node, call=rng.choice(STEP_CALLS))


class Deploy(simulation._Simulation):
    """A batch on a cluster that is being upgraded."""

    def __init__(self, batch, options, counts):
        super().__init__(batch, options)
        self._counts = counts
        self._new_hosts = {"a"}
        world, serving = self._world, self._world.serving
        # The clients belong to the new release.
        world.serving = lambda: [one for one in serving() if one.id in self._new_hosts]
        times = sorted(self._rng.uniform(*RESTARTS_S) for _ in "bc")
        world.queue.after(times[0], lambda: self._upgrade("bc", times[1] - times[0]))

    def _hooks(self):
        return [
            *super()._hooks(),
            (client, "Ledger", NewLedger),
            (interpreter, "make_call", self._call),
            (step_functions, "make_call", self._call),
        ]

    def _start(self, machine):
        machine.start()
        classes = (interpreter.Runner, NewLedger) if machine.id in self._new_hosts else (OldLedger,)
        for cls in classes:
            machine.loop.call_soon(lambda cls=cls: machine.live_host.agents.register(cls))
        if machine.id not in self._new_hosts:
            machine.spawn(self._start_ledgers(machine))

    async def _start_ledgers(self, machine):
        agents = machine.live_host.agents
        await agents.ready(30)
        for seed, history in self._histories.items():
            if "bc"[seed % 2] == machine.id:
                await agents.start(
                    OldLedger,
                    history.ledger,
                    hints={"host": machine.id},
                    on_conflict="use_existing",
                )

    def _upgrade(self, host_ids, pause_s):
        world, machine = self._world, self._world.machines[host_ids[0]]
        fault = Fault(world.now, float("inf"), f"deploy to {machine.id}")
        self._injector.faults.append(fault)

        def start():
            self._new_hosts.add(machine.id)
            self._start(machine)
            fault.end = world.now + RECOVERY_S
            if host_ids[1:]:
                world.queue.after(pause_s + 1, lambda: self._upgrade(host_ids[1:], pause_s))

        machine.spawn(self._injector._stop(machine, start))

    async def _call(self, history, kind, entry):
        host = history.machine().live_host
        record = host.runtime.group.machine.agent(history.ledger)
        is_old = record is not None and record.host not in self._new_hosts
        self._counts[kind] += is_old
        history.note(f"    {kind} {entry!r}, on {'an old' if is_old else 'a new'} host")
        ledger = host.agents.get(NewLedger, history.ledger)
        once = ledger.options(delivery="exactly_once")
        match kind:
            case "ask a new method":
                await once.append(entry)
            case "ask with a new parameter":
                await once.add(entry, note="new")
            case "tell a new method":
                once.tell.append(entry)
            case "await a new child":
                await ledger.append_later(entry)
            case _:
                await ledger.add_later(entry, note="new")


def deploy(batch, batch_size):
    """Return the verdicts of a batch, and how many calls of each kind went to an old host."""
    counts = Counter()

    def program_of(seed, without):
        return with_calls(generate(seed, without), random.Random(seed))

    with changed(
        [
            (simulation, "BATCH", batch_size),
            (simulation, "generate", program_of),
            (simulation, "_Simulation", lambda *args: Deploy(*args, counts)),
        ]
    ):
        return run_batch(batch, OPTIONS), counts


def test_no_program_fails_during_a_deploy():
    reports, counts = [], Counter()
    for batch in range(FIRST_SEED // BATCH, END_SEED // BATCH):
        verdicts, batch_counts = deploy(batch, BATCH)
        reports += [verdict.report for verdict in verdicts if verdict.violations]
        counts += batch_counts
    print(dict(counts))
    assert not reports, f"{len(reports)} programs failed; the shortest:\n{min(reports, key=len)}"
    assert counts.total()


async def finds_no_code(*_):
    return False


def test_a_host_that_does_not_look_for_new_code_is_found(monkeypatch):
    monkeypatch.setattr(CodeSearch, "find", finds_no_code)
    verdicts, _ = deploy(0, 20)
    texts = "\n".join(text for verdict in verdicts for _, text in verdict.violations)
    assert "have no method" in texts
    assert "unexpected keyword argument 'note'" in texts
