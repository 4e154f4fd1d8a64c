"""An agent's messages, results, arguments and state round-trip on any host, or are refused at the
call. Values are drawn from a seed.
"""

import os
from typing import Any

import pytest
from hypothesis import HealthCheck, given, seed, settings

from quorate import AgentError, UsageError
from quorate.core.values import codec
from quorate.core.values.value_checks import VALUE_DEPTH_MAX
from tests.core.values.any_value import VALUES, comparable
from tests.hosts.agents.conftest import AgentCluster
from tests.hosts.agents.sample_agents import Keeper

pytestmark = pytest.mark.slow

EXAMPLES = 300 if os.environ.get("QUORATE_SOAK") else 20


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("at", ["a", "b"])
@pytest.mark.parametrize("level", ["strong", "eventual"])
def test_a_value_arrives_unchanged_or_is_refused(
    harness: AgentCluster, at: str, level: str
) -> None:
    here = harness.hosts[0]

    async def doors(value: Any) -> None:
        name = harness.name("keeper")
        agent = await here.agents.start(Keeper, name, args={"first": value}, hints={"host": at})
        try:
            found = await agent.echo(value, named=value)
            await agent.keep(value, level)
            found += await agent.kept()
        finally:
            await here.agents.stop(name)
        wanted = comparable(codec.decode_value(codec.encode_value(value)))
        element = comparable(codec.decode_value(codec.recode(value)))  # a set has no tuples
        assert [comparable(one) for one in found] == [*3 * [wanted], element, *2 * [wanted]]

    @seed(12)
    @settings(
        max_examples=EXAMPLES,
        deadline=None,
        database=None,
        suppress_health_check=list(HealthCheck),
    )
    @given(VALUES)
    def scenario(value: Any) -> None:
        try:
            codec.encode_value(value, depth_max=VALUE_DEPTH_MAX - 3)
        except UsageError:
            with pytest.raises(UsageError, match="levels"):
                harness.run(doors([[[value]]]))
        else:
            harness.run(doors(value))

    scenario()


@pytest.mark.parametrize("at", ["a", "b"])
@pytest.mark.parametrize("value", ["\ud800", 1 << 5000, object()], ids=["text", "int", "object"])
@pytest.mark.runner(fixture="harness")
async def test_an_unencodable_value_is_refused_in_local_calls_too(
    harness: AgentCluster, at: str, value: Any
) -> None:
    name = harness.name("keeper")
    agent = await harness.hosts[0].agents.start(Keeper, name, hints={"host": at})
    with pytest.raises(UsageError, match="arguments cannot be encoded"):
        await agent.echo(value)


@pytest.mark.parametrize("at", ["a", "b"])
@pytest.mark.runner(fixture="harness")
async def test_an_error_with_a_text_that_cannot_be_written_comes_back_too(
    harness: AgentCluster, at: str
) -> None:
    name = harness.name("keeper")
    agent = await harness.hosts[0].agents.start(Keeper, name, hints={"host": at})
    with pytest.raises(AgentError, match="ValueError: no bread"):
        await agent.fail("no bread")
