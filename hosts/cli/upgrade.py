"""Implements `quorate upgrade finalize`."""

import argparse
from typing import Any

from quorate.core.version import COMMAND_VERSION
from quorate.hosts.cli.client import AdminClient, Problem


async def finalize(args: argparse.Namespace, client: AdminClient) -> tuple[Any, str]:
    """Finalize an upgrade. Raises `Problem` if only some members run the new release."""
    headers = {} if args.request_id is None else {"Idempotency-Key": args.request_id}
    body = await client.ask("POST", "/v1/upgrade:finalize", headers=headers)
    version = body["command_version"]
    if version < COMMAND_VERSION:  # a host that is not upgraded reports success at its own version
        members = (await client.ask("GET", "/v1/cluster"))["members"]
        supported = {member["id"]: member["command_version_supported"] or 0 for member in members}
        old = [host for host, newest in supported.items() if newest <= version]
        if len(old) < len(members):
            detail = f"the upgrade cannot be finalized yet: start or upgrade {', '.join(old)}"
            raise Problem({"detail": detail})
    return body, f"the cluster uses command version {version}"
