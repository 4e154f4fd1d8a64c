"""The list of slow tests names only tests that exist."""

from pathlib import Path

from tests.conftest import SLOW


def test_every_slow_test_exists():
    for line in SLOW:
        path, function = line.partition("[")[0].split("::")
        assert f"def {function}(" in (Path(__file__).parents[2] / path).read_text(), line
