"""Made `data-COMMIT.tar.xz`: the folders of three hosts, and what the release itself reads there.

Run it with the release's own code, from its checkout: `.venv/bin/python .../make.py ARCHIVE`.
"""

import asyncio
import json
import sys
import tarfile
import tempfile
from pathlib import Path
from typing import Any

import contents  # it stands beside this file, which no package of the release has

from quorate import Cluster


async def make(folder: Path) -> None:
    async with Cluster.local(3, folder=folder) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(contents.Cart)
        await contents.write(cluster)
        (await cluster.restart("c")).agents.register(contents.Cart)
        await cluster.ready()
        await contents.write_late(cluster.hosts["a"], cluster.hosts["c"])
        shown: dict[str, Any] = {}
        while shown != (shown := {h.id: await contents.read(h) for h in cluster.hosts.values()}):
            pass  # what agents keep is still on its way
        (folder / "shown.json").write_text(json.dumps(shown, sort_keys=True, indent=0))
        await cluster.kill("c")  # what was written late is only in its logs


def main(archive: str) -> None:
    with tempfile.TemporaryDirectory() as name:
        asyncio.run(make(Path(name)))
        with tarfile.open(archive, "w:xz") as tar:
            for path in sorted(Path(name).rglob("*")):
                if path.is_file() and path.name not in ("lock.mdb", "LOCK"):
                    tar.add(path, path.relative_to(name).as_posix())


if __name__ == "__main__":
    main(sys.argv[1])
