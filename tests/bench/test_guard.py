"""The regression guard's verdict, and that its counts are deterministic."""

import json
import math
from pathlib import Path

import pytest

from quorate.bench.guard import check as guard
from quorate.bench.guard.count import WorkCounter, count

STEPS = "steps of the interpreter, 64 at once"
FRAMES = "frames, 64 at once"
EXPECTED = {STEPS: 3000.0, FRAMES: 0.0625}


def verdicts(**changed: float) -> dict[str, str]:
    names = {"steps": STEPS, "frames": FRAMES}
    found = EXPECTED | {names[key]: value for key, value in changed.items()}
    return {one.name: one.verdict for one in guard.evaluate(EXPECTED, found)}


def test_the_guard_accepts_expected_and_lower_counts() -> None:
    assert set(verdicts().values()) == {"held"}
    assert set(verdicts(steps=1500.0).values()) == {"held"}


def test_a_fifth_more_is_caught_and_only_where_it_is() -> None:
    assert verdicts(steps=3600.0) == {STEPS: "broken", FRAMES: "held"}
    assert verdicts(frames=0.075)[FRAMES] == "broken"


def test_steps_may_rise_further_than_frames() -> None:
    assert verdicts(steps=3080.0)[STEPS] == "held"
    assert verdicts(steps=3100.0)[STEPS] == "broken"
    assert verdicts(frames=0.064)[FRAMES] == "broken"


def test_one_without_the_other_is_unknown_and_unknown_is_no_pass() -> None:
    findings = guard.evaluate(EXPECTED, {STEPS: 3000.0, "tasks, 1 at once": 1.0})
    found = {one.name: one.verdict for one in findings}
    assert found == {
        STEPS: "held",
        FRAMES: "unknown",
        "tasks, 1 at once": "unknown",
    }
    assert guard.exit_code(findings) == 3
    assert guard.exit_code([]) == 3
    assert guard.exit_code(guard.evaluate(EXPECTED, EXPECTED)) == 0
    assert guard.exit_code(guard.evaluate(EXPECTED, {STEPS: 9000.0})) == 1
    assert "unknown" in guard.table(findings).text()
    assert all(math.isnan(one.change_percent) for one in findings[1:])


def test_a_file_renewed_for_one_python_keeps_those_of_others() -> None:
    before = {"schema": guard.SCHEMA, "counts": {"CPython 3.11": {STEPS: 1.0}}}
    after = json.loads(guard.renewed(before, "CPython 3.12", {STEPS: 2.0}))
    assert after["counts"] == {"CPython 3.11": {STEPS: 1.0}, "CPython 3.12": {STEPS: 2.0}}


@pytest.mark.parametrize("text", ["no json", "[]", '{"schema": "quorate-guard/0"}'])
def test_a_file_of_another_kind_is_refused(
    tmp_path: Path, text: str, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "guard.json"
    path.write_text(text)
    assert guard.main(["--expected", str(path)]) == 2
    assert "--renew" in capsys.readouterr().err


def test_the_file_in_the_repository_names_every_figure() -> None:
    expected = guard.read(guard.EXPECTED)
    for counts in expected["counts"].values():
        assert STEPS in counts
        assert counts["tasks, 64 at once"] == 1.0


def test_steps_are_counted_alike_each_time_and_a_mutant_adds_what_it_says() -> None:
    burn = guard.spin(600.0)
    counts: list[int] = []
    with WorkCounter():
        burn()
    for _ in range(2):
        with WorkCounter() as steps:
            burn()
        counts.append(steps.steps)
    assert counts[0] == counts[1]
    assert 600 <= counts[0] <= 620


def test_the_counted_group_commits_its_writes() -> None:
    assert count()[FRAMES] > 0
