"""The client of `failover.toml`: records the token of each report that the cluster has accepted."""

import quorate
from quorate import chaos


async def main() -> None:
    async with quorate.connect() as cluster:
        async for change in cluster.kv.watch("results/report", from_revision=1):
            if change.value is not None:
                chaos.record("saved-reports", token=change.value["token"])


if __name__ == "__main__":
    quorate.run(main())
