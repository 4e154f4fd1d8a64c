"""One of three processes runs a job. If it dies, another one takes over.

    for id in a b c; do python examples/fenced_job.py $id & done

Kill the active process, or pause it with SIGSTOP and resume it later. A resumed process may still
believe that it is the leader, but the ledger rejects its old term. The term acts as a fencing
token.
"""

import argparse
import asyncio
import fcntl
import json
from pathlib import Path

import quorate

PEERS = "a=127.0.0.1:7401,b=127.0.0.1:7402,c=127.0.0.1:7403"


class Ledger:
    """A file outside the cluster that rejects writes from terms older than the newest it has
    seen.
    """

    def __init__(self, path: Path) -> None:
        self._path = path

    def add(self, term: int, who: str) -> int:
        """Append a line and return its number. Raises `PermissionError` for an old term."""
        with self._path.open("a+", encoding="utf-8") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            file.seek(0)
            lines = file.read().splitlines()
            last = json.loads(lines[-1]) if lines else {"term": 0}
            if term < last["term"]:
                raise PermissionError(
                    f"stale term {term}: {last['by']} wrote in term {last['term']}"
                )
            file.write(json.dumps({"number": len(lines) + 1, "term": term, "by": who}) + "\n")
            return len(lines) + 1


async def work(host: quorate.Host, ledger: Ledger) -> None:
    """Campaign for leadership, and run the job while this host is the leader."""
    while True:
        try:
            async with host.election("job").campaign({"at": host.id}, ttl=3) as leadership:
                print(f"{host.id} is running the job in term {leadership.term}", flush=True)
                while True:  # cancelled when the leadership is lost
                    ledger.add(leadership.term, host.id)
                    await asyncio.sleep(0.2)
        except (quorate.QuorateError, PermissionError) as error:
            print(f"{host.id} is not running the job: {error}", flush=True)
            await asyncio.sleep(0.5)


async def main() -> None:
    parser = argparse.ArgumentParser(description="One of several processes that share a job.")
    parser.add_argument("id", help="this host's ID")
    parser.add_argument("--peers", default=PEERS, help="all hosts, as ID=HOST:PORT,...")
    parser.add_argument(
        "--data", type=Path, default=Path("data"), help="the data folder (default: data)"
    )
    args = parser.parse_args()
    peers = dict(peer.split("=") for peer in args.peers.split(","))
    args.data.mkdir(parents=True, exist_ok=True)
    async with quorate.Host(args.id, data=args.data / args.id, peers=peers) as host:
        await host.ready(timeout=60)
        await work(host, Ledger(args.data / "ledger.jsonl"))


if __name__ == "__main__":
    asyncio.run(main())
