"""A command that is repeated under one request ID has one effect and one result, even after
restarts. Injected bugs that break this are detected.
"""

from random import Random
from typing import Any

import pytest

from quorate.core.errors import Unavailable, UsageError
from quorate.core.machine import commands as c
from quorate.core.machine import limits, ops, request_ids, results
from quorate.core.machine.machine import Machine
from quorate.core.machine.results import Result
from quorate.core.machine.store import REQUESTS
from tests.core.machine.harness import MachineHarness, replay
from tests.inspection import kv_count

ONE, TWO = b"1" * 16, b"2" * 16


def put(request: bytes, value: bytes = b"v", key: str = "k") -> c.Command:
    return c.once(request, ops.PUT, c.put(key, value))


def test_a_repetition_changes_nothing_and_gets_the_first_answer() -> None:
    harness = MachineHarness()
    first = harness.do(put(ONE))
    assert first == [1, 1, 1, [1, 1]], "applied in entry 1 of term 1, as version 1"
    assert harness.do(put(ONE, b"other"), session=2) == first
    assert harness.do(put(TWO, b"next")) == [2, 3, 1, [2, 2]]
    assert harness.do(put(ONE, b"late"), session=3) == [2, *first[1:]]
    row = harness.machine.kv_get("k")
    assert row is not None and (row.value, row.version) == (b"next", 2)


def test_a_refusal_is_an_answer_and_not_now_is_none() -> None:
    harness = MachineHarness()
    compare = c.once(ONE, 1, c.compare_and_set("k", b"v", operand=5))
    assert harness.do(compare)[3][:2] == ["failed", "compare_failed"]
    harness.run(*[c.put("k", b"v")] * 5)
    assert harness.do(compare)[3][:2] == ["failed", "compare_failed"]
    codes = {code for code, (kind, _) in results.FAILURES.items() if issubclass(kind, Unavailable)}
    of_sessions = {code for code in codes if code.startswith(("session", "already", "requests"))}
    assert codes - of_sessions == request_ids.NOT_NOW


def test_an_id_of_another_kind_of_change_is_a_mistake() -> None:
    harness = MachineHarness()
    harness.do(put(ONE))
    refused = harness.do(c.once(ONE, ops.DELETE, c.delete("k")))
    with pytest.raises(UsageError, match="another kind"):
        results.raise_for(refused)
    assert kv_count(harness.machine) == 1


@pytest.mark.parametrize(
    "wrong",
    [
        c.once(b"short", 1, c.put("k", b"v")),
        c.once(ONE, -1, c.put("k", b"v")),
        c.once(ONE, 1, put(TWO)),
        c.once(ONE, 1, c.close_session()),
        c.once(ONE, 1, c.put("", b"v")),
        c.once(ONE, 1, ()),
    ],
)
def test_a_malformed_request_is_refused_everywhere(wrong: c.Command) -> None:
    with pytest.raises(UsageError):
        c.validate(wrong)
    assert MachineHarness().do(wrong) == results.MALFORMED


def test_ids_are_forgotten_two_generations_later_in_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(request_ids, "REQUESTS_SWEPT_ROWS", 3)
    harness = MachineHarness()
    requests = [bytes((number,)) * 16 for number in range(5)]
    harness.run(*map(put, requests))
    assert harness.do(c.turn_requests(0)) == [5, 1, False]
    assert harness.do(c.turn_requests(0)) == [5, 1, False], "decided twice, done once"
    assert harness.do(put(requests[0]))[3] == [1, 1], "one generation later it is known"
    assert harness.do(c.turn_requests(1)) == [5, 2, True]
    assert harness.do(c.turn_requests(1)) == [5, 2, False]
    assert harness.machine.requests_size_bytes == 0
    assert not harness.store.scan(REQUESTS)
    assert harness.do(put(requests[0]))[3] == [6, 6]


def test_more_ids_than_are_kept_are_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(request_ids, "REQUESTS_BYTES_MAX", 1)
    harness = MachineHarness()
    harness.do(put(ONE))
    assert harness.do(put(TWO)) == results.REQUESTS_FULL
    assert harness.do(put(ONE))[3] == [1, 1]
    assert harness.do(c.put("k", b"v")) == [2, 2], "who gives no id is not concerned"


def test_a_batch_carries_the_lowest_version_that_supports_it() -> None:
    assert c.encode_batch(1, 0, [])[1] == c.INITIAL_VERSION < c.COMMAND_VERSION
    assert limits.REQUEST_KEY_BYTES == 16


# --- through crashes ------------------------------------------------------------------------------


class KeptAfterTheEffect(Machine):
    """The id is stored with the request that follows, not with its own effect."""

    def _build(self, meta: dict[str, Any]) -> None:
        super()._build(meta)
        once, store = self._request_ids.once, self._store
        late: list[tuple[bytes, bytes]] = []

        def later(command: list[Any]) -> Result:
            while late:
                store.put(REQUESTS, *late.pop())
            before = store.scan(REQUESTS)
            answer = once(command)
            late.extend(row for row in store.scan(REQUESTS) if row not in before)
            for key, _ in late:
                store.delete(REQUESTS, key)
            return answer

        self._handlers[ops.ONCE] = later


class ForgottenBySnapshots(Machine):
    """What is stored of the state has no ids."""

    def before_flush(self) -> None:
        super().before_flush()
        for key, _ in self._store.scan(REQUESTS):
            self._store.delete(REQUESTS, key)


def check_once(seed: int, machine_class: type[Machine] = Machine) -> None:
    """Requests that come up to four times, with restarts in between: each counts once."""
    rng = Random(seed)
    harness = MachineHarness(machine_class)
    answers: dict[bytes, Any] = {}
    for _ in range(40):
        request = bytes((rng.randrange(12),)) * 16
        answer = harness.do(put(request, key=f"k{request[0]}"), session=rng.randint(1, 3))
        assert answers.setdefault(request, answer[1:]) == answer[1:]
        if rng.random() < 0.3:
            harness.restart()
    assert harness.machine.revision == len(answers)
    if machine_class is Machine:
        assert replay(harness.log).machine.digest == harness.machine.digest


@pytest.mark.parametrize("seed", range(5))
def test_a_request_counts_once_through_restarts(seed: int) -> None:
    check_once(seed)


@pytest.mark.parametrize("plant", [ForgottenBySnapshots, KeptAfterTheEffect])
def test_an_injected_fault_is_found(plant: type[Machine]) -> None:
    with pytest.raises(AssertionError):
        for seed in range(5):
            check_once(seed, plant)


def test_forgetting_deletes_records_of_both_generations() -> None:
    harness = MachineHarness()
    harness.do(put(ONE))
    harness.do(c.turn_requests(0))
    harness.do(put(TWO))
    for _ in range(2):
        assert harness.do(c.forget_requests([ONE, TWO, ONE])) == [2]
        assert harness.machine.requests_size_bytes == 0 and not harness.store.scan(REQUESTS)
    assert harness.do(c.forget_requests([b"short"])) == results.MALFORMED
    assert harness.do(c.once(ONE, 1, c.forget_requests([]))) == results.MALFORMED


@pytest.mark.parametrize("version", [7, 8])
def test_shares_begin_with_version_8_and_expire(
    version: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(request_ids, "REQUESTS_BYTES_MAX", 4000)
    harness = MachineHarness()
    harness.do(c.tick(1, 1, 1, None, version))
    requests = [bytes((number,)) * 16 for number in range(60)]
    for number, request in enumerate(requests):
        harness.do(put(request))
        if number % 7 == 0:
            harness.restart()
        if number == 25:
            harness.do(c.turn_requests(0))
    other = harness.do(c.once(ONE, ops.PUT, c.put("k", b"v", ns="other")))
    assert (other == results.REQUESTS_FULL) == (version == 7)
    assert (
        harness.do(put(requests[28]))[3] == harness.machine.request_answer(requests[28]) == [29, 29]
    )
    harness.do(c.forget_requests(requests[24:28]))
    assert harness.do(put(TWO)) != results.REQUESTS_FULL
    assert replay(harness.log).image() == harness.image()
    harness.run(c.turn_requests(1), c.turn_requests(2))
    assert harness.machine.requests_size_bytes == 0 and not harness.store.scan(REQUESTS)
