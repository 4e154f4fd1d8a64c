"""Starts hosts, puts a job and prints what they hold. It runs on every release since c28c9a2.

Usage: `rollback_host.py FOLDER JOB OPTIONS`, where OPTIONS is JSON with these optional keys:
`settings` of the host; `large`, to store a large value; `backup`, a file to write; `finalize`, to
finalize the upgrade; and `crash_at`, the number of the storage commit at which the process dies,
counted from the switch.
"""

import asyncio
import json
import os
import sys
from pathlib import Path

import quorate


def crash_at(number):
    """Die before and after each commit of the log or the state, once the switch is proposed."""
    from quorate.core.group.command_versions import CommandVersions
    from quorate.core.storage.lmdb_engine import LmdbEngine
    from quorate.core.storage.redo_engine import RedoEngine
    from quorate.core.version import COMMAND_VERSION_MIN

    left, use = None, CommandVersions.use

    def start_counting(self, version):
        nonlocal left
        if left is None and version >= COMMAND_VERSION_MIN:
            left = number
        use(self, version)

    def step():
        nonlocal left
        if left == 0:
            os._exit(9)
        left = left and left - 1

    def counted(commit):
        def counting_commit(self, done):
            step()
            commit(self, lambda error: (step(), done(error)))

        return counting_commit

    CommandVersions.use = start_counting
    LmdbEngine.commit, RedoEngine.commit = counted(LmdbEngine.commit), counted(RedoEngine.commit)


async def main(folder, job, options):
    if "crash_at" in options:
        crash_at(options["crash_at"])
    async with quorate.Host("a", data=folder, **options.get("settings", {})) as host:
        await host.ready(60)
        await host.kv.put("short-lived", 1, ttl=60, timeout=60)  # waits for the switch
        if options.get("finalize"):
            await host.finalize_upgrade(timeout=60)
        queue = host.queue("mail")
        await queue.put("hello", request_id=job, timeout=60)
        if options.get("large"):
            await host.kv.put("large", bytes(2 << 20), timeout=60)
        if "backup" in options:
            await host.backup(options["backup"], timeout=60)
        jobs = sorted([one.id async for one in queue.list()])
        depth = (await queue.describe())["depth"]
        version = host.status().get("command_version")
        machine = getattr(host, "machine", None) or host.runtime.group.machine
        large = getattr(getattr(machine._kv, "large", None), "count", None)
        return {"jobs": jobs, "depth": depth, "version": version, "large": large}


if __name__ == "__main__":
    import quorate.hosts

    assert Path(quorate.hosts.__file__).is_relative_to(Path.cwd()), "the wrong tree was imported"
    print(json.dumps(asyncio.run(main(sys.argv[1], sys.argv[2], json.loads(sys.argv[3])))))
