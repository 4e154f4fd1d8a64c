"""The page about security: its settings and counters exist."""

import dataclasses
import re
from typing import Any

import pytest

from quorate import Host
from quorate.hosts.settings.config import Settings
from tests.hosts.server.real_hosts import (
    run,
)
from tests.tidy.source import ROOT

pytestmark = pytest.mark.processes

PAGE = (ROOT / "docs/reference/security.md").read_text(encoding="utf-8")


def test_the_security_table_names_only_existing_settings() -> None:
    table = PAGE.partition("## What each setting guards")[2]
    named = set(re.findall(r"^\| `(\w+)` \|", table, flags=re.MULTILINE))
    assert named and named <= {one.name for one in dataclasses.fields(Settings)}


@pytest.mark.runner(run=run)
async def test_every_metric_on_the_security_page_is_exported(
    host: Host, http: Any, url: str, /
) -> None:
    text = await (await http.get(f"{url}/metrics")).text()
    for name in re.findall(r"`(quorate_\w+)`", PAGE):
        assert f"\n{name}{{" in text, name
