"""Runs two hosts on the release's code, next to one host of this version.

The argument is {host id: keywords of `Host`}. For each line on standard input, the hosts write more
data and print everything that each of them reads.
"""

import asyncio
import json
import sys
from typing import Any

import contents

from quorate import Host


async def main(settings: dict[str, Any]) -> None:
    hosts = [Host(host_id, **keywords) for host_id, keywords in settings.items()]
    for host in hosts:
        await host.start()
        host.agents.register(contents.Cart)
    await hosts[0].ready(120)
    print("ready", flush=True)
    while await asyncio.to_thread(sys.stdin.readline):
        await contents.write_late(*hosts)
        print(json.dumps({host.id: await contents.read(host) for host in hosts}), flush=True)
    for host in hosts:
        await host.stop()


if __name__ == "__main__":
    asyncio.run(main(json.loads(sys.argv[1])))
