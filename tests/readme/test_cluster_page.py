"""The page about clusters: its table has every setting, with its default and its options."""

import asyncio
import re
from pathlib import Path
from urllib.request import urlopen

import pytest

from quorate.hosts.cli.parser import build
from quorate.hosts.node.host import Host
from quorate.hosts.settings.config import load_toml
from tests.readme.pages import blocks
from tests.tidy.source import ROOT

pytestmark = pytest.mark.processes

PAGE = (ROOT / "docs/reference/hosts.md").read_text(encoding="utf-8")
ROWS = re.findall(r"^\| `(\w+)` \| (.+?) \| (.+) \|$", PAGE, flags=re.MULTILINE)


def test_a_file_of_settings_is_understood(tmp_path: Path) -> None:
    (block,) = blocks(ROOT / "docs/reference/hosts.md", "toml")
    (tmp_path / "a.toml").write_text(block.text, encoding="utf-8")
    values = load_toml(tmp_path / "a.toml")
    Host(values.pop("id"), **values)


def test_the_options_in_the_table_are_those_of_the_command(
    capsys: pytest.CaptureFixture[str],
) -> None:
    with pytest.raises(SystemExit):
        build().parse_args(["host", "--help"])
    there = set(re.findall(r"--[a-z-]+", capsys.readouterr().out))
    named = {option for *_, text in ROWS for option in re.findall(r"--[a-z-]+", text)}
    assert named and named <= there


@pytest.mark.runner(run=asyncio.run)
async def test_the_metrics_are_there(tmp_path: Path) -> None:
    async with Host("a", data=tmp_path, admin="127.0.0.1:0", agents=["*"]) as host:
        await host.ready()
        await host.store("carts").put("ann", 1)
        answer = await asyncio.to_thread(urlopen, f"http://{host.admin_address}/metrics")
        text = answer.read().decode()
    named = set(re.findall(r"`(quorate_\w+)`", PAGE))
    assert named and named <= set(re.findall(r"^# TYPE (\w+)", text, flags=re.MULTILINE))
