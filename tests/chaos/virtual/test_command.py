"""`quorate chaos virtual`: seeds, progress, and the trace of a failure."""

import json
import re

import pytest

from quorate.chaos.cli.main import main
from quorate.chaos.virtual.shrink import kind_of

pytestmark = pytest.mark.slow

GREETINGS, TOUCHY = "tests.chaos.virtual.own:Greetings", "tests.chaos.virtual.own:Touchy"


def run(capsys: pytest.CaptureFixture[str], *words: str) -> tuple[int, str]:
    code = main(["virtual", *words])
    output = capsys.readouterr()
    return code, output.out + output.err


def test_seeds_of_a_subject_of_ones_own_hold(capsys: pytest.CaptureFixture[str]) -> None:
    code, output = run(capsys, "--subject", GREETINGS, "--seeds", "2", "--jobs", "1", "--json")
    summary = json.loads(output.splitlines()[0])  # behind it: progress, where the machine is busy
    assert (code, summary["seeds"], summary["held"], summary["failed"]) == (0, 2, 2, [])
    assert summary["answered"] > 100


def test_a_failure_is_reduced_to_the_fewest_faults_and_replays(
    capsys: pytest.CaptureFixture[str],
) -> None:
    """`Touchy` needs one host down while another is isolated, which takes only a few of a seed's
    faults.
    """
    code, output = run(capsys, "--subject", TOUCHY, "--jobs", "1", "--first-seed", "40")
    assert code == 1
    counts = re.search(r"(\d+) of its (\d+) faults are enough", output)
    assert counts is not None
    assert int(counts[1]) < min(5, int(counts[2]))
    (line,) = [line for line in output.splitlines() if line.startswith("replay:")]
    finding = output.splitlines()[output.splitlines().index(line) - 1].strip()
    transcript = output.partition("transcript ")[2][:32]
    words = line.removeprefix("replay: quorate chaos virtual ").split()
    code, again = run(capsys, *words)
    assert code == 1
    assert finding in again
    assert transcript in again


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (["--subject", "nothing"], "choose one of"),
        (["--subject", "tests.chaos.virtual.own:Nobody"], "cannot be loaded"),
        (["--subject", "json:JSONDecoder"], "not a class that inherits"),
        (["--plant", "nothing"], "choose one of"),
        (["--only", "1,2"], "add --seed"),
        (["--seed", "1", "--only", "x"], "comma-separated numbers"),
    ],
)
def test_invalid_arguments_are_refused(
    capsys: pytest.CaptureFixture[str], words: list[str], said: str
) -> None:
    code, output = run(capsys, *words)
    assert code == 2
    assert said in output


def test_findings_are_of_one_kind_whatever_their_numbers_and_hosts() -> None:
    assert kind_of("a holds 17 after 2.5 s") == kind_of("c holds 9 after 11 s")
    assert kind_of("a holds 17") != kind_of("a lost 17")
