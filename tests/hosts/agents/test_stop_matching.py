"""`stop_matching` needs a wildcard, and stops what `list` shows."""

import pytest

import quorate
from tests.hosts.runs.hosts import one_on_b


class Plain(quorate.Agent): ...


async def test_only_the_agents_that_a_pattern_lists_are_stopped():
    async with one_on_b(Plain) as (cluster, _):
        agents = cluster.hosts["a"].agents
        for name in ("superuser:7:a", "user:7", "user:70:a", "user:7:a"):
            await agents.start(Plain, name)
        for text in ("user:7", ""):
            with pytest.raises(quorate.UsageError, match="nothing was stopped"):
                await agents.stop_matching(text)
        assert await agents.stop_matching("user:7:*") == 1
        left = [agent.name for agent in await agents.list("*user*")]
        assert left == ["superuser:7:a", "user:7", "user:70:a"]
