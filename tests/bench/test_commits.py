"""The comparison with another commit: its verdict, its usage errors, and real measurements."""

import asyncio

import pytest

from quorate.bench.paired_ratios import ratio
from quorate.bench.tools import commits
from quorate.chaos.process.errors import ChildFailed

pytestmark = pytest.mark.processes


@pytest.mark.parametrize(("limit", "code"), [("1.15", 1), ("1.25", 0)])
def test_the_exit_code_follows_the_median_ratio_of_cpu_time(monkeypatch, capsys, limit, code):
    async def compare(baseline, name, pairs):
        return {commits.CPU: ratio([90, 120, 900], [100] * 3), "p50": ratio([9, 9], [1, 1])}

    monkeypatch.setattr(commits, "export", lambda commit, folder: None)
    monkeypatch.setattr(commits, "compare", compare)
    assert commits.main(["HEAD", "--limit", limit]) == code
    assert "1.20  1.05 to 5.10" in capsys.readouterr().out


def test_an_unknown_commit_is_a_usage_error(capsys):
    assert commits.main(["no-such-commit"]) == 2
    assert "git failed" in capsys.readouterr().err


def test_too_few_pairs_are_refused(capsys):
    with pytest.raises(SystemExit):
        commits.main(["HEAD", "--pairs", "1"])
    assert "--pairs must be at least 2, not 1" in capsys.readouterr().err


@pytest.mark.heavy_if(lambda name: name != "step")
@pytest.mark.parametrize("name", ["step", "gathered step", "model, 10 KB", "first put"])
def test_each_kind_of_step_is_measured(name):
    assert asyncio.run(commits.compare(commits.CHECKOUT, name, 2))[commits.CPU]["value"] > 0


def test_a_folder_without_the_package_is_not_measured(tmp_path):
    with pytest.raises(ChildFailed, match=r"imported|No module"):
        asyncio.run(commits.compare(tmp_path, "step", 2))
