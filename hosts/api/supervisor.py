"""`Supervisor`: an agent that restarts its child agents according to a strategy.

Invariants: the supervisor owns its children and stores the incarnation of each, so the next check
repairs an interrupted one, on any host. A death, a failure or a failed start is committed before
the next start, which might crash this host. A running child that only lost its host is not
restarted, because it fails over with its state. A restart never stops a child that has finished its
start, and a supervisor that gives up never takes one with it, because a stop deletes state.
"""

from collections.abc import Mapping
from contextlib import suppress
from contextvars import Context
from functools import partial
from typing import TYPE_CHECKING, Any, ClassVar, Final, Literal, NamedTuple, Unpack

from quorate.consistency.guarantees.levels import PlainLevel
from quorate.core.calls.retry import Retry, backoff_s, retry_of
from quorate.core.errors import (
    QuorateError,
    StartFailed,
    Unavailable,
    UnknownClass,
    UsageError,
)
from quorate.core.group.group import Group
from quorate.core.machine.agents.agent_commands import agent_update
from quorate.core.machine.results import raise_for
from quorate.core.overload_errors import is_plain_timeout
from quorate.core.version import CALL_RULES_VERSION
from quorate.hosts.agents.model import failed_starts
from quorate.hosts.agents.model.classes import BUILT_IN
from quorate.hosts.agents.model.crashes import has_survived
from quorate.hosts.agents.model.failed_agents import REMEDY, last_pause
from quorate.hosts.agents.model.hooks import shared
from quorate.hosts.agents.model.named_tuples import from_fields
from quorate.hosts.agents.model.names import check_name
from quorate.hosts.agents.state import pool_size
from quorate.hosts.agents.state.interrupted_starts import WAITING, has_begun
from quorate.hosts.api import plan_changes
from quorate.hosts.api.agent import Agent
from quorate.hosts.api.agents import Start
from quorate.hosts.api.start_plans import START_S, Blueprint, KindOf, children_of

if TYPE_CHECKING:
    from quorate.core.machine.records import AgentRecord
    from quorate.hosts.agents.reminders.timers import Timer

STRATEGIES: Final = ("one_for_one", "one_for_all", "rest_for_one")
AGENTS_MAX: Final = 256
CHECK_S: Final = 2.0
"""The period of the check for failed and unplaced children. Deaths are reported immediately."""
CHECK_SOON_MAX_S: Final = 60.0
"""A longer wait is ended by the periodic check."""
NEXT_CHECK_S: Final = 0.02
DUE_MARGIN_MS: Final = 5
RETRY: Final = Retry(delay=0.2, delay_max=15)
"""The default backoff after failed starts."""
POOL_RESTARTS_MAX: Final = 5
"""The restarts in a row of a pool's member that stays failed."""
PLAN: Final = "plan"
"""The state key of the plan that has replaced the one in `args`."""
IN_PLACE: Final = "in_place"
"""The state key of the pending restarts in place: child -> `_RestartInPlace`."""


class Child:
    """A child of a `Supervisor`, with its own start options.

    Args:
        what: An agent class, its kind, a `Pool` or a `Supervisor`.
        **start: The options of `agents.start`, except `owner` and `on_orphan`.

    Raises:
        UsageError: An option is unknown or not allowed.
    """

    def __init__(self, what: type[Agent] | Agent | str, **start: Unpack[Start]) -> None:
        allowed = Start.__optional_keys__ - {"owner", "on_orphan"}
        if unknown := start.keys() - allowed:
            raise UsageError(f"a child takes {', '.join(sorted(allowed))}, not {min(unknown)!r}")
        self.what = what
        self.start = start

    def words(self, kind_of: KindOf) -> list[Any]:
        """Return the child as plain values: `[kind, options]`."""
        if isinstance(self.what, Blueprint):
            return [Keeper.kind, {**self.start, "args": self.what.plan(kind_of)}]
        return [kind_of(self.what), dict(self.start)]


class _Restart(NamedTuple):
    """A child that is to be started."""

    due_ms: int = 0
    failures: int = 0
    """Failed starts in a row."""
    life: int = 0
    """The incarnation whose failed start was counted last."""
    losses: int = 0
    """Starts that lost their host. Other work may be the cause, so they are counted separately."""


class _RestartInPlace(NamedTuple):
    """A child that is to be restarted with its life and state."""

    epoch: int
    """That of the instance to replace."""
    due_ms: int = 0
    failures: int = 0
    """How often in a row it was marked as failed; 0 if it is only restarted with a sibling."""
    is_given_up: bool = False


class _GiveUp(Exception):
    """The restart budget is used up, or the error is permanent."""


class Keeper(Agent):
    """The built-in agent that runs under the name of a supervisor or a pool, on any host."""

    kind = BUILT_IN
    consistency: ClassVar[PlainLevel | None] = "strong"
    """The default level of writes to `self.state`."""
    eager = True
    idle_after_s = None
    turn_timeout_s = None
    _next_check: Timer | None = None
    _not_before_ms: Mapping[str, int] = {}
    """The due times of the last turn, which hold even if its commit has failed."""
    _rules: Mapping[str, Any] = {}
    """The plan, as the current turn has read it."""

    async def _read_rules(self) -> Mapping[str, Any]:
        return await self.state.get(PLAN, default=None) or self.args

    def _plan(self) -> dict[str, list[Any]]:
        return children_of(self.name, self._rules)

    def _mine(self, name: str) -> AgentRecord | None:
        record = self._group.machine.agent(name)
        return record if record is not None and f"agent:{self.name}" in record.owners else None

    @property
    def _group(self) -> Group:
        return self._activation.group

    def _is_lost(self, name: str) -> bool:
        record = self._mine(name)
        return record is not None and failed_starts.is_lost_start(self._group.machine, record)

    async def on_start(self) -> None:
        """Start the children. If a host is lost, `_check_children` continues within the budget."""
        self._rules = self.args
        await self._start_missing({})

    async def _start_missing(self, lives: dict[str, int]) -> None:
        """Start the children that are not in `lives`, and raise the error of a failed start."""
        if not any(map(self._is_lost, self._plan())):
            for name, error in (await self._start_due(lives, {}, {})).items():
                if self._is_lost(name) or failed_starts.failure_of(error).kind == "host_stopped":
                    continue
                if self._was_not_run(name, error):
                    raise failed_starts.start_failed(str(error), failed_starts.NOT_RUN) from error
                raise error
        await self.state.put("lives", lives)
        if len(lives) < len(self._plan()):
            self.timer(self._check_children, after=0)

    async def on_activate(self) -> None:
        self.timer(self._check_children, every=CHECK_S)

    async def on_down(self, name: str, reason: str) -> None:
        await self._check_children()

    @shared
    async def children(self) -> list[str]:
        """Return the names of the children, in start order."""
        return list(children_of(self.name, await self._read_rules()))

    async def redefine(self, plan: dict[str, Any], *, is_check: bool = False) -> bool:
        """Adopt a new plan, and stop the children that it drops or changes.

        Returns:
            False if this agent must be replaced instead, which then loses nothing.

        Raises:
            UsageError: State would be lost. Nothing was changed.
        """
        self._rules = await self._read_rules()
        if ("size" in plan) != ("size" in self._rules):
            why = "a pool and a supervisor replace each other"
            await plan_changes.check_replace(self, self._rules, plan, why)
            if self._group.machine.command_version >= CALL_RULES_VERSION:  # 0.5.0 holds no agent
                await plan_changes.stop_unless_used(self, list(filter(self._mine, self._plan())))
                await self.stop("replaced")  # or it would start them again
            return False
        if plan == self._rules:
            return True
        if self._group.machine.command_version < CALL_RULES_VERSION:  # 0.5.0 reads only `args`
            why = "the cluster's upgrade is not finished"
            await plan_changes.check_replace(self, self._rules, plan, why)
            return False
        if is_check:
            await plan_changes.check(self, self._rules, plan)
            return True
        try:
            if "size" in plan:
                await self._hold_calls()
            await self._adopt(plan)
        except QuorateError:
            Context().run(self._check_soon)  # it records the old size again
            raise
        return True

    async def _hold_calls(self) -> None:
        """Have the members refuse the pool's calls, so that none writes after the state check.

        This lasts until a later turn records the size of the plan that is then committed.
        """
        await self._record_size(pool_size.CHANGING)
        service = self.agents._service  # pyright: ignore[reportPrivateUsage]
        until = self._group.clock.monotonic() + START_S
        await service.remote.update_hosts_of(list(self._plan()), until)

    async def _record_size(self, size: int | None) -> None:
        """Commit a pool's size at once, and not with the turn."""
        machine = self._group.machine
        own = machine.agent(self.name)
        if own is None or size is None:
            return
        if size == pool_size.CHANGING or size != pool_size.recorded_size(machine, own):
            command = pool_size.record_size(own, self._activation.epoch, size)
            *_, result = await self._group.propose(command, 1000, START_S)
            raise_for(result, f"the pool {self.name!r}")

    async def _adopt(self, plan: dict[str, Any]) -> None:
        ended, nested = await plan_changes.check(self, self._rules, plan)
        new = children_of(self.name, plan)
        for name in nested:
            await self.agents.get(name).options(timeout=START_S).redefine(new[name][1]["args"])
        running = list(filter(self._mine, ended))
        if plan_changes.may_lose_state(self._rules, plan):
            for name in reversed(running):
                await self.agents.stop(name, "replaced", timeout=START_S)
        elif running:
            await plan_changes.stop_unless_used(self, running)
        for key in ("lives", IN_PLACE):
            stored: dict[str, Any] = await self.state.get(key, default={})
            await self.state.put(key, {name: stored[name] for name in stored if name not in ended})
        await self.state.delete(WAITING)
        await self.state.put(PLAN, plan)
        self._not_before_ms = {}

    async def start_children(self) -> None:
        """Start the children that a new plan has added.

        Raises:
            StartFailed: A child did not start. The others keep running, and it is retried later.
        """
        self._rules = await self._read_rules()
        await self._record_size(self._rules.get("size"))
        self._not_before_ms = {}
        try:
            await self._start_missing(await self.state.get("lives", default={}))
            for name, (kind, _) in self._plan().items():
                if kind == BUILT_IN and (record := self._mine(name)) and record.begun:
                    await self.agents.get(name).options(timeout=START_S).start_children()
        except QuorateError as error:
            raise StartFailed(f"{self.name!r} has its new definition, but {error}") from error

    async def _check_children(self) -> None:
        """Count what has gone wrong. If nothing has, make the starts and restarts that are due."""
        if (own := self._group.machine.agent(self.name)) is None or own.status == "failed":
            return None
        self._rules = await self._read_rules()
        await self._record_size(self._rules.get("size"))
        kept: dict[str, int] = await self.state.get("lives", default={})
        stored: dict[str, list[int]] = await self.state.get(WAITING, default={})
        lives = dict(kept)
        waiting = {name: from_fields(_Restart, one) for name, one in stored.items()}
        before = dict(waiting)
        stored = await self.state.get(IN_PLACE, default={})
        in_place = {name: from_fields(_RestartInPlace, one) for name, one in stored.items()}
        in_place_before = dict(in_place)
        try:
            await self._count_deaths(lives, waiting, in_place)
            await self._count_failures(lives, in_place)
            await self._count_lost_starts(lives, waiting)
            has_counted = lives != kept or waiting != before or in_place != in_place_before
            if not has_counted:
                await self._restart(lives, waiting, in_place)
        except _GiveUp as why:
            return await self._give_up(str(why), own.epoch)
        self._not_before_ms = {
            name: max(waiting.get(name, _Restart()).due_ms, self._not_before_ms.get(name, 0))
            for name in self._plan()
            if name not in lives
        }
        if lives != kept:
            await self.state.put("lives", lives)
        if in_place != in_place_before:
            await self.state.put(IN_PLACE, {name: list(one) for name, one in in_place.items()})
        if waiting != before:
            await self.state.put(WAITING, {name: list(one) for name, one in waiting.items()})
            now_ms = self._group.time.now_ms()
            for due_ms in {one.due_ms for name, one in waiting.items() if one != before.get(name)}:
                if 0 < due_ms - now_ms < CHECK_SOON_MAX_S * 1000:
                    self.timer(self._check_children, after=(due_ms - now_ms + DUE_MARGIN_MS) / 1000)
        if has_counted:  # the restart follows in the next turn, when the count is committed
            Context().run(self._check_soon)  # outside the turn, whose failure would undo it
        return None

    async def _give_up(self, why: str, epoch: int) -> None:
        """Stop, or become a failed agent if that would delete children. Either tells its parent."""
        if not any(record and record.begun for record in map(self._mine, self._plan())):
            return await self.stop(why)
        await self.state.delete("restarts")  # a restart of this supervisor begins a new budget
        await self.state.delete(WAITING)
        self._report(f"the supervisor {self.name!r} is marked as failed, because it {why}")
        await self._group.propose(agent_update(self.name, epoch, status="failed"), 1000, START_S)
        return None

    def _report(self, problem: str) -> None:
        self._activation.host.context.on_problem(f"{problem}; {REMEDY}")

    def _check_soon(self) -> None:
        """Plan a check. The delay and the single timer prevent a busy loop of failing turns."""
        if self._next_check is not None:
            self._next_check.cancel()
        self._next_check = self.timer(self._check_children, after=NEXT_CHECK_S)

    def _is_alive(self, name: str, life: int) -> bool:
        record = self._mine(name)
        return record is not None and record.life == life

    def _due_ms(self, wait_s: float) -> int:
        return self._group.time.now_ms() + max(1, int(wait_s * 1000))

    def _backoff_s(self, failures: int) -> float:
        _, first_s, max_s = self._rules.get("retry") or (0, RETRY.delay, RETRY.delay_max)
        return backoff_s(failures, first_s, max_s, self._group.rng.random())

    def _restart_due_ms(self, restarts: int) -> int:
        return self._due_ms(self._backoff_s(restarts)) if "retry" in self._rules else 0

    def _add_siblings(
        self, name: str, lives: dict[str, int], in_place: dict[str, _RestartInPlace]
    ) -> None:
        """Plan the restarts of the running children that the strategy restarts with `name`."""
        strategy = self._rules["strategy"]
        if strategy == "one_for_one":
            return
        names = list(self._plan())
        for other in names[0 if strategy == "one_for_all" else names.index(name) :]:
            record = self._mine(other) if other in lives else None
            if record is not None and not in_place.get(other, _RestartInPlace(0)).failures:
                in_place[other] = _RestartInPlace(record.epoch)

    async def _count_deaths(
        self,
        lives: dict[str, int],
        waiting: dict[str, _Restart],
        in_place: dict[str, _RestartInPlace],
    ) -> None:
        names = list(self._plan())
        dead = [name for name in names if name in lives and not self._is_alive(name, lives[name])]
        if not dead:
            return
        due_ms = self._restart_due_ms(await self._spend(f"{dead[0]} died"))
        for name in dead:
            del lives[name]
            in_place.pop(name, None)
            if due_ms:
                waiting[name] = _Restart(due_ms)
        self._add_siblings(dead[0], lives, in_place)

    async def _count_failures(
        self, lives: dict[str, int], in_place: dict[str, _RestartInPlace]
    ) -> None:
        """Plan the restart of each child that is newly marked as failed, or leave it failed."""
        restarts: int | None = None  # children that fail together count once, like deaths
        for name in self._plan():
            if name not in lives or (record := self._mine(name)) is None:
                continue
            last = in_place.get(name, _RestartInPlace(0))
            if last.is_given_up:
                if record.status == "placed" and not last_pause(self._group, record):
                    del in_place[name]  # a call or an operator has restarted it
                continue
            if record.status != "failed" or (last.failures and last.epoch == record.epoch):
                continue
            try:
                if restarts is None:
                    restarts = await self._spend(f"{name} failed")
                if last.failures >= self._in_a_row_max():
                    raise _GiveUp(f"gave up after {last.failures} restarts in a row")
            except _GiveUp as why:
                in_place[name] = last._replace(failures=last.failures + 1, is_given_up=True)
                self._report(f"agent {name!r} stays failed, because {self.name!r} {why}")
                continue
            self._add_siblings(name, lives, in_place)
            due_ms = self._restart_due_ms(restarts)
            in_place[name] = _RestartInPlace(record.epoch, due_ms, last.failures + 1)

    def _in_a_row_max(self) -> int:
        """Slow attempts or a long backoff may never fill the window, so this limits them too."""
        most = POOL_RESTARTS_MAX if "size" in self._rules else self._rules["budget"][0]
        return min(most, self._rules.get("retry", [most])[0])

    async def _count_lost_starts(self, lives: dict[str, int], waiting: dict[str, _Restart]) -> None:
        for name in self._plan():
            record = None if name in lives else self._mine(name)
            last = waiting.get(name, _Restart())
            if record is not None and record.life != last.life and self._is_lost(name):
                counted = await self._after_failure(name, failed_starts.host_lost(name), last)
                waiting[name] = counted._replace(life=record.life)

    async def _restart(
        self,
        lives: dict[str, int],
        waiting: dict[str, _Restart],
        in_place: dict[str, _RestartInPlace],
    ) -> None:
        failed = partial(self._group.error_log.failed, is_pending=lambda: self._activation.alive)
        try:
            errors = await self._start_due(lives, waiting, in_place)
        except Unavailable as error:  # an old child could not be stopped
            return failed(f"the supervisor {self.name!r}", error)
        self._group.error_log.succeeded(f"the supervisor {self.name!r}")
        for name, error in errors.items():
            failed(f"the start of agent {name!r}", error)
            waiting[name] = await self._after_failure(name, error, waiting.get(name, _Restart()))
        for name in waiting.keys() & lives.keys():
            self._group.error_log.succeeded(f"the start of agent {name!r}")
            del waiting[name]
        return None

    def _was_not_run(self, name: str, error: QuorateError) -> bool:
        """Return whether the cluster, and not the child's own code, kept it from starting."""
        if isinstance(error, StartFailed) or not isinstance(error, Unavailable | UnknownClass):
            return False
        record = self._mine(name)
        hangs = is_plain_timeout(error) and record is not None and record.status == "starting"
        return not (hangs and self._group.quorum_reachable)

    async def _after_failure(self, name: str, error: QuorateError, last: _Restart) -> _Restart:
        """Apply the retry policy to a failed start. Raises `_GiveUp`."""
        why = str(error)
        record = self._mine(name)
        kind, wait_s = failed_starts.failure_of(error)
        if "size" in self._rules or self._was_not_run(name, error):  # a pool has no budget
            wait_s = wait_s or failed_starts.NOT_RUN_WAIT_S
        is_lost = kind == "host_lost"
        if is_lost and record and has_survived(self._group.machine, record.lease):
            return last._replace(life=record.life)
        if is_lost and last.losses and record and not has_begun(self._group.machine, record):
            return last._replace(life=record.life)  # it was still waiting for other suspects
        if wait_s is not None:
            return last._replace(due_ms=self._due_ms(wait_s))
        if isinstance(error, UsageError) or kind == "permanent":
            raise _GiveUp(f"gave up at a permanent error: {why:.300}")
        failures = last.failures + (not is_lost)
        losses = last.losses + is_lost
        await self._spend(why)
        if max(failures, losses) >= self._in_a_row_max():
            raise _GiveUp(f"gave up after {failures + losses} failed starts in a row: {why:.300}")
        life = 0 if record is None else record.life
        return _Restart(self._due_ms(self._backoff_s(failures + losses)), failures, life, losses)

    async def _spend(self, why: str) -> int:
        """Count a restart, and return the number of restarts in the window. Raises `_GiveUp`."""
        if "size" in self._rules:
            return 0
        now = self._group.time.now_ms() / 1000
        most, window_s = self._rules["budget"]
        times = [at for at in await self.state.get("restarts", default=[]) if at > now - window_s]
        if len(times) >= most:
            raise _GiveUp(f"gave up after {most} restarts in {window_s:g} s: {why:.300}")
        await self.state.put("restarts", [*times, now])
        return len(times) + 1

    async def _restart_in_place(self, name: str, restart: _RestartInPlace) -> bool:
        """Restart a child, and the tree below it. Returns whether the child is running again."""
        if restart.is_given_up or restart.due_ms > self._group.time.now_ms():
            return False
        why = f"restarted by its supervisor {self.name!r}"
        service = self.agents._service  # pyright: ignore[reportPrivateUsage]
        try:
            await service.restart_in_place(name, restart.epoch, why, CHECK_S)
            record = self._mine(name)
            if record is not None and record.kind == BUILT_IN and not restart.failures:
                await self.agents.get(name).options(timeout=START_S).restart_children()
        except QuorateError:  # its host retries the activation, or marks it as failed
            return False
        return True

    async def restart_children(self) -> None:
        """Restart all children in place, because this agent was restarted with a sibling."""
        stored: dict[str, list[Any]] = await self.state.get(IN_PLACE, default={})
        for name in await self.state.get("lives", default={}):
            if (record := self._mine(name)) is not None:
                stored.setdefault(name, list(_RestartInPlace(record.epoch)))
        await self.state.put(IN_PLACE, stored)
        await self._check_children()

    async def _start_due(
        self,
        lives: dict[str, int],
        waiting: Mapping[str, _Restart],
        in_place: dict[str, _RestartInPlace],
    ) -> dict[str, QuorateError]:
        """Start the missing children and make the restarts in place, in the order of the plan.

        Returns:
            The errors of starts, by child. The children that started are added to `lives`, and
            those that restarted are removed from `in_place`.
        """
        missing = {name: words for name, words in self._plan().items() if name not in lives}
        for name in reversed(missing):
            if (record := self._mine(name)) is not None and not record.begun:
                await self.agents.stop(name, "restarted by its supervisor", timeout=START_S)

        async def start(name: str) -> None:
            kind = missing[name][0]
            options: dict[str, Any] = dict(missing[name][1])
            if "size" in self._rules:
                options["hints"] = {"spread": self.name, **(options.get("hints") or {})}
            if self._mine(name) is None:  # otherwise an interrupted check has started it
                # a plan is untrusted: never import its classes
                kind = await self.agents.given_now(kind)
                await self.agents.start(kind, name, owner=self, timeout=START_S, **options)
            record = self._mine(name)
            lives[name] = 0 if record is None else record.life
            with suppress(Unavailable):  # then the periodic check notices its death
                await self.monitor(name)

        errors: dict[str, QuorateError] = {}
        for name in self._plan():
            if name in missing:
                due_ms = max(waiting.get(name, _Restart()).due_ms, self._not_before_ms.get(name, 0))
                try:
                    if due_ms <= self._group.time.now_ms():
                        await start(name)
                except QuorateError as error:
                    errors[name] = error
            elif name in in_place and await self._restart_in_place(name, in_place[name]):
                del in_place[name]
            is_up = name in lives and name not in in_place
            if not is_up and self._rules["strategy"] != "one_for_one":  # later ones need it
                break
        return errors


class Supervisor(Blueprint, Agent):
    """An agent that starts child agents and restarts them when they fail or die, as in Erlang/OTP.

    Pass a `Supervisor` to `agents.start`. A child keeps its state unless it is stopped. See
    `docs/reference/supervision.md`.

    Args:
        children: The children by key, in start order. They are named `name/key`.
        restarts_max: After this many restarts within `restart_window_s`, or this many consecutive
            failed starts of one child, the supervisor gives up.
        restart_window_s: Seconds for which a restart counts.
        strategy: Which children restart when one dies: only that child (`"one_for_one"`), all of
            them (`"one_for_all"`), or that child and the later ones (`"rest_for_one"`).
        retry: The backoff before restarts, and the maximum number of consecutive failed starts. By
            default a dead child restarts immediately, and only failed starts back off.
        discard_state: Whether a start with `on_conflict="replace"` may delete the state of the
            children that this definition drops or changes. By default it raises `UsageError`.

    Raises:
        UsageError: An argument is invalid.

    Example:
        ```python
        class Db(quorate.Agent): ...


        class Api(quorate.Agent): ...


        async def launch(host: quorate.Host) -> None:
            plan = quorate.Supervisor({"db": Db, "api": Api}, strategy="rest_for_one")
            app = await host.agents.start(plan, "app")
            print(await app.children())  # ['app/db', 'app/api']
        ```
    """

    def __init__(
        self,
        children: Mapping[str, type[Agent] | Agent | Child | str],
        *,
        restarts_max: int = 5,
        restart_window_s: float = 60,
        strategy: Literal["one_for_one", "one_for_all", "rest_for_one"] = "one_for_one",
        retry: Retry | int | None = None,
        discard_state: bool = False,
    ) -> None:
        if strategy not in STRATEGIES:
            raise UsageError(f"strategy={strategy!r:.60}: use one of {', '.join(STRATEGIES)}")
        if not hasattr(children, "items") or not 0 < len(children) <= AGENTS_MAX:
            raise UsageError(f"a supervisor takes 1 to {AGENTS_MAX} children, as {{'db': Db}}")
        if restarts_max not in range(10_001) or not restart_window_s > 0:
            raise UsageError(
                "restarts_max= must be an integer from 0 to 10000, and restart_window_s= must be "
                "above 0"
            )
        self._children = {
            check_name(key): one if isinstance(one, Child) else Child(one)
            for key, one in children.items()
        }
        self._rules: dict[str, Any] = {
            "strategy": strategy,
            "budget": [restarts_max, restart_window_s],
        }
        if discard_state:
            self._rules[plan_changes.DISCARD_STATE] = True
        if (retry := retry_of(retry)) is not None:
            if retry.on is not Exception:
                raise UsageError("a supervisor restarts after any error: omit on= from its Retry")
            self._rules["retry"] = [retry.tries, retry.delay, retry.delay_max]

    def plan(self, kind_of: KindOf) -> dict[str, Any]:
        children = [[key, child.words(kind_of)] for key, child in self._children.items()]
        return {**self._rules, "children": children}

    if TYPE_CHECKING:

        async def children(self) -> list[str]:
            """On the proxy of a started supervisor: list its children.

            Returns:
                The full names of the children, in start order.

            Raises:
                AgentNotFound: The supervisor has stopped.
                Unavailable: The supervisor did not answer in time.
            """
            ...
