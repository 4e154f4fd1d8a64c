"""The warning about a search string that ends inside a segment of a name."""

import pytest

import quorate
from tests.hosts.agents.runs.hosts import one_on_b


class Plain(quorate.Agent): ...


@pytest.mark.parametrize(
    ("text", "names", "warnings"),
    [
        ("user:7", ["user:7", "user:70", "user:71:chat"], 1),
        ("user:7", ["user:7", "user:7:a", "user:7/b", "user:7_c", "user:70:user:7"], 0),
        ("user:", ["user:70"], 0),
        ("user:7*", ["user:70"], 0),
    ],
)
async def test_only_a_match_inside_a_segment_is_reported(text, names, warnings, caplog):
    async with one_on_b(Plain) as (cluster, _):
        agents = cluster.hosts["a"].agents
        for name in names:
            await agents.start(Plain, name)
        assert await agents.stop_matching(text) == len(names)
    assert caplog.text.count("inside a segment") == warnings
