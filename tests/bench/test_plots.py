"""The contents of a report of result files, and how it handles plots without data."""

from pathlib import Path

import pytest

from quorate.bench.__main__ import main
from quorate.bench.plots.report_folder import PICTURES, write
from tests.bench.support import RELEASED, result

pytestmark = pytest.mark.slow


def test_a_result_file_of_a_release_gets_every_plot(tmp_path: Path) -> None:
    assert main(["report", str(RELEASED), "--out", str(tmp_path)]) == 0
    assert (tmp_path / "report.html").read_text().count("<figure>") == len(PICTURES)


def test_a_plot_without_data_is_named_and_left_out(tmp_path: Path) -> None:
    small = result()
    del small["results"]["failover"]
    messages = write({"small": small}, tmp_path)
    assert "small has nothing for: What each guarantee costs (needs tradeoffs)" in messages
    assert not (tmp_path / "small-tradeoff.svg").exists()
