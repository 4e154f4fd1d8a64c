"""The CLI and a client report the same health for real hosts, even after all have stopped."""

import json
import re

import pytest

import quorate
from tests.hosts.cli.support import Shell
from tests.hosts.client.cluster_support import PATIENT, hosts, scenario

pytestmark = pytest.mark.processes


@scenario
async def test_exit_codes_and_states(capsys):
    async with hosts(3) as cluster:
        shell = Shell(capsys, cluster.hosts["a"].admin_address)

        async def comes(command, code, words):
            while await shell.run(command) != code or words not in shell.out:
                assert "Traceback" not in shell.err

        await comes("health", 0, "The cluster is healthy")
        await cluster.kill("c")
        await comes("health", 1, "warning: Host c is down")
        await comes("status", 0, "host c is down")
        assert re.search("^c .* down$", shell.out, re.MULTILINE)
        await cluster.kill("b")
        await comes("health", 2, "Host b is down")
        await comes("status", 1, "no quorum")
        assert await shell.run("status", "--json", "--timeout", "60") == 0
        assert json.loads(shell.out)["members"][1]["states"] == ["down"]
        async with quorate.connect(shell.address, **PATIENT) as client:
            health = await client.health(retry=2)
        assert (
            health.level == "critical" and health.text == (await cluster.hosts["a"].health()).text
        )
        assert health.problems[1].hosts == ("b",)
        await cluster.kill("a")
        await comes("health", 2, "No host reported")
