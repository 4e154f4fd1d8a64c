"""Checks the history of the subject `agents`. Each function yields one message per violation."""

from collections import Counter, defaultdict
from collections.abc import Iterator

from quorate.chaos.selftest.subjects.agents.clients import STOP_REASON
from quorate.chaos.selftest.subjects.agents.history import AgentCall, Record, TurnRow
from quorate.chaos.selftest.subjects.agents.observers import IncarnationRow, Observer
from quorate.chaos.selftest.subjects.order.workload import PREFIX


def evaluate(record: Record, observer: Observer) -> list[str]:
    """Return all violations."""
    found: list[str] = []
    for rule in (handled_once, nobody_is_over, one_place, effects_apart):
        found += rule(record)
    for checker in (
        in_order,
        in_its_time,
        strong_once,
        where_it_is_bound,
        fresh_checkpoints,
        reminders_once,
        failed_moves,
        ends_have_reasons,
    ):
        found += checker(record, observer)
    return found


def handled_once(record: Record) -> Iterator[str]:
    """Check that no message is handled twice, and that every answered call had a complete turn."""
    rows: dict[int, list[TurnRow]] = defaultdict(list)
    for row in record.turns:
        rows[row.message].append(row)
    for message, turns in rows.items():
        if len(turns) > 1:
            places = ", ".join(f"{t.host} epoch {t.epoch} at {t.began:.4f}" for t in turns)
            yield f"message {message} to {turns[0].name} was handled {len(turns)} times: {places}"
    for call in record.calls.values():
        if call.kind != "ask" or call.outcome != "ok":
            continue
        turns = rows.get(call.id, [])
        if not turns:
            yield f"call {call.id} to {call.name} was answered, and nobody handled it"
        elif turns[0].ended > call.returned:
            yield f"call {call.id} to {call.name} was answered before its turn had ended"


def in_order(record: Record, observer: Observer) -> Iterator[str]:
    """Check that messages are handled in order for each sender and receiver.

    Turns of an incarnation that has already ended are ignored. A host with a full disk learns of
    the end late.
    """
    last: dict[tuple[str, str], TurnRow] = {}
    for row in record.turns:
        life = observer.lives.get((row.name, row.life))
        if life is not None and life.ended is not None and life.ended <= row.began:
            continue
        key = (row.source, row.name)
        before = last.get(key)
        if before is not None and row.number < before.number:
            yield (
                f"{row.name} handled message {row.number} of {row.source} at {row.began:.4f} on "
                f"{row.host}, after message {before.number} at {before.began:.4f} on {before.host}"
            )
        else:
            last[key] = row


def nobody_is_over(record: Record) -> Iterator[str]:
    """Check that no message is handled whose sender was known to be superseded on arrival."""
    for row in record.turns:
        if row.caller_over:
            yield f"{row.name} handled message {row.message} from superseded sender {row.source}"


def one_place(record: Record) -> Iterator[str]:
    """Check that an agent never acts under an older token, or under one token on two hosts."""
    highest: dict[tuple[str, int], int] = {}
    where: dict[tuple[str, int], str] = {}
    for act in record.acts:
        key = (act.name, act.life)
        if act.token < highest.get(key, 0):
            yield (
                f"{act.name} acted on {act.host} under token {act.token} at {act.at:.4f}, after it "
                f"had acted under {highest[key]} on {where[key]}"
            )
        elif act.token == highest.get(key) and where[key] != act.host:
            yield f"{act.name} acted under token {act.token} on {act.host} and on {where[key]}"
        else:
            highest[key], where[key] = act.token, act.host


def in_its_time(record: Record, observer: Observer) -> Iterator[str]:
    """Check that no agent acts after its lease has ended or its epoch has been superseded."""
    for act in record.acts:
        lease = observer.leases.get((act.name, act.token), 0)
        ended = observer.ended_leases.get(lease)
        if ended is not None and ended < act.at:
            yield (
                f"{act.name} acted on {act.host} under token {act.token} at {act.at:.4f}; its "
                f"lease had ended at {ended:.4f}"
            )
        life = observer.lives.get((act.name, act.life))
        for at, host, epoch in [] if life is None else life.places:
            if epoch > act.token and at < act.at:
                yield (
                    f"{act.name} acted on {act.host} under token {act.token} at {act.at:.4f}; the "
                    f"group had reassigned the agent to {host} in epoch {epoch} at {at:.4f}"
                )
                break


def effects_apart(record: Record) -> Iterator[str]:
    """Check that the accepted effects of different turns of an agent do not overlap."""
    spans: dict[str, dict[int, tuple[float, float, TurnRow]]] = defaultdict(dict)
    for effect in record.effects:
        known = spans[effect.name].get(id(effect.turn))
        began = effect.at if known is None else known[0]
        spans[effect.name][id(effect.turn)] = (began, effect.at, effect.turn)
    for name, rows in spans.items():
        latest: tuple[float, float, TurnRow] | None = None
        for row in sorted(rows.values(), key=lambda one: one[:2]):
            if latest is not None and row[0] < latest[1]:
                yield (
                    f"effects of {name} overlap: epoch {latest[2].epoch} on {latest[2].host} from "
                    f"{latest[0]:.4f} to {latest[1]:.4f}, epoch {row[2].epoch} on {row[2].host} "
                    f"from {row[0]:.4f}"
                )
            latest = row if latest is None or row[1] > latest[1] else latest


def strong_once(record: Record, observer: Observer) -> Iterator[str]:
    """Check that acknowledged strong writes appear once, refused ones never, and none twice.

    A write must also appear if a turn that read it has sent a message.
    """
    counts = {life: Counter(map(int, log)) for life, log in observer.logs.items()}
    everywhere: Counter[int] = Counter()
    for one in counts.values():
        everywhere.update(one)
    for row in record.turns:
        if not all(everywhere[write] for write in row.rests_on):
            yield f"message {row.message} of {row.source} rests on the lost write {row.rests_on}"
    for message, times in everywhere.items():
        if times > 1:
            yield f"message {message} was written to strong state {times} times"
    for call in record.calls.values():
        if call.kind != "ask" or not call.plan.get("strong"):
            continue
        if call.outcome == "ok":
            life = call.value[0]
            if counts.get(life, Counter())[call.id] != 1:
                yield (
                    f"call {call.id} to {call.name} was acknowledged by incarnation {life}, but "
                    "is not in its strong state exactly once"
                )
        elif call.outcome == "no" and everywhere[call.id]:
            yield (
                f"call {call.id} to {call.name} definitely failed ({call.reason}), but its "
                "write is in the strong state"
            )


def where_it_is_bound(record: Record, observer: Observer) -> Iterator[str]:
    """Check that each activation starts on the host to which the group assigned its epoch."""
    for row in record.activated:
        life = observer.lives.get((row.name, row.life))
        places = {} if life is None else {epoch: (at, host) for at, host, epoch in life.places}
        at, host = places.get(row.epoch, (0.0, "nobody"))
        if host != row.host or at > row.at:
            yield (
                f"{row.name} was activated on {row.host} in epoch {row.epoch} at {row.at:.4f}; the "
                f"group assigned that epoch to {host} at {at:.4f}"
            )


def fresh_checkpoints(record: Record, observer: Observer) -> Iterator[str]:
    """Check that a restored checkpoint comes from the immediately preceding placement."""
    for name, life, kept, restored in record.restored:
        row = observer.lives.get((name, life))
        epochs = [] if row is None else [epoch for _, _, epoch in row.places]
        between = [epoch for epoch in epochs if kept < epoch < restored]
        if between:
            yield (
                f"{name} was restored in epoch {restored} from a stale checkpoint of epoch {kept}; "
                f"it was placed elsewhere in epochs {between}"
            )


def reminders_once(record: Record, observer: Observer) -> Iterator[str]:
    """Check that every reminder fires. `strong_once` checks that it fires only once."""
    for call in record.calls.values():
        if call.kind != "ask" or call.outcome != "ok" or "remind_s" not in call.plan:
            continue
        if call.id in observer.postponed:
            continue
        life = observer.lives[call.name, call.value[0]]
        if life.ended is None and -call.id not in observer.logs.get(life.life, []):
            yield f"the reminder that call {call.id} set in {call.name} did not fire"


def failed_moves(record: Record, observer: Observer) -> Iterator[str]:
    """Check that no agent moves if all calls that could have moved it said `not_applied`."""
    moves = [call for call in record.calls.values() if call.kind == "move"] + record.own_moves
    for at, name, host in observer.moves:
        calls = [c for c in moves if (c.name, c.plan["to"]) == (name, host) and c.called <= at]
        calls = [call for call in calls if call.outcome != "ok" or at <= call.returned]
        if calls and all(call.outcome == "no" for call in calls):
            yield f"{name} moved to {host} at {at:.4f}, but the move failed: {calls[-1].reason}"


def ends_have_reasons(record: Record, observer: Observer) -> Iterator[str]:
    """Check that an agent ends only when it is stopped, is replaced, or fails to start.

    A call that said `not_applied` is no reason.
    """
    for row in observer.lives.values():
        if row.ended is not None and not row.name.startswith(PREFIX) and not _reason(record, row):
            yield (
                f"incarnation {row.life} of {row.name} ended at {row.ended:.4f} "
                f"for an unexpected reason: {row.reason!r}"
            )


def _reason(record: Record, row: IncarnationRow) -> bool:
    if row.reason.startswith(STOP_REASON):
        call = record.calls.get(int(row.reason.rpartition(" ")[2]))
        return call is not None and call.name == row.name and _may_have_ended(call, row)
    starts = [c for c in record.calls.values() if c.kind == "start" and c.name == row.name]
    if row.reason == "replaced":
        return any(_may_have_ended(c, row) and c.plan["policy"] == "replace" for c in starts)
    # If the commit of on_start times out, the start fails although the commit may have happened.
    in_doubt = "the deadline passed" in row.reason and not any(
        call.kind == "ask" and call.outcome == "ok" and call.value[0] == row.life
        for call in record.calls.values()
    )
    return row.reason.startswith("on_start failed") and (not row.begun or in_doubt)


def _may_have_ended(call: AgentCall, row: IncarnationRow) -> bool:
    return row.ended is not None and call.called <= row.ended and call.outcome != "no"
