"""Fuzzes the admin API with valid and invalid requests generated from its OpenAPI document.

Usage: `python -m tests.hosts.server.fuzz [options of schemathesis]`. It starts its own host, and is
part of `make soak`.

The token has the role `operate`, which cannot add members, so the host never dials a generated
address. schemathesis has its own environment because in ours every pytest run would load its
plugin.
"""

import asyncio
import logging
import secrets
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from quorate.hosts.server.server import OPERATIONS
from tests.hosts.client.cluster_support import hosts
from tests.hosts.server.support import furnish

SCHEMATHESIS = (sys.executable, "-m", "uv", "tool", "run", "-q", "schemathesis==4.32.5")
SETTINGS = """
max-redirects = 0
request-timeout = 120
suppress-health-check = ["all"]
warnings = false
phases.stateful.enabled = false
generation.max-examples = 100
parameters = { "query.timeout" = 0.5, "path.store" = "x", "path.name" = "x" }

[checks]
not_a_server_error.expected-statuses = ["2xx", "3xx", "4xx", "503", "504"]
# Whether a class, a cursor or a cron line is one, no schema can say.
positive_data_acceptance.enabled = false
# An empty text stands for one that is absent, and a condition that fails is told first.
negative_data_rejection.enabled = false
# To delete what is not there succeeds.
use_after_free.enabled = false
"""


async def main(folder: Path) -> int:
    token = secrets.token_hex(16)
    async with hosts(admin_tokens={"operate": token}) as cluster:
        host = cluster.hosts["a"]
        await furnish(host)
        ending = ("delete_v1_agents_name", "post_v1_hosts_id_drain")  # the others need the agent
        left_out = [*ending, *(one.identifier for one in OPERATIONS if one.stream)]
        process = await asyncio.create_subprocess_exec(
            *(*SCHEMATHESIS, "run", f"http://{host.admin_address}/v1/openapi.json"),
            f"--header=Authorization: Bearer {token}",
            *(f"--exclude-operation-id={name}" for name in left_out),
            *sys.argv[1:],
            cwd=folder,
        )
        code = await process.wait()
        await host.kv.put("it still serves", True)
        return code


if __name__ == "__main__":
    logging.disable(logging.WARNING)
    with TemporaryDirectory() as name:
        Path(name, "schemathesis.toml").write_text(SETTINGS)
        sys.exit(asyncio.run(main(Path(name))))
