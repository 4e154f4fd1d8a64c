"""Measures how long the three parts of `examples/embed/service.py` take to fail over.

    python -m tests.live.measure_failover --trials 8 [--lease 3] [--signal SIGTERM]

Each trial signals the replica that runs the leader-only task and holds the lock, and times the
survivors until the next report, a finished export, and a new setting that both of them serve.
"""

import argparse
import json
import random
import signal
import statistics
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from http.client import HTTPException
from pathlib import Path
from urllib.request import Request, urlopen

from quorate.core.wire.port_allocator import free_addresses
from tests.live.examples_support import EXAMPLES, MAX_WAIT_S, running, wait_for


def call(address, path, method="GET", body=None):
    """Return the answer, or {} if the request failed."""
    data = body and json.dumps(body).encode()
    request = Request(f"http://{address}{path}", data, method=method)
    request.add_header("Content-Type", "application/json")
    with suppress(OSError, HTTPException), urlopen(request, timeout=MAX_WAIT_S) as answer:
        return json.load(answer) or {}
    return {}


class Replicas(ExitStack):
    def __init__(self, folder, lease=None):
        super().__init__()
        peers, self.http, self.admin = (
            dict(zip("abc", free_addresses(3), strict=True)) for _ in range(3)
        )
        self.env = {"PEERS": ",".join(map("=".join, peers.items()))}
        if lease:
            self.env["LEASE_S"] = str(lease)
        self.folder, self.processes = folder, {}
        self.pool = self.enter_context(ThreadPoolExecutor(4))

    def start_missing(self):
        for host in self.http.keys() - self.processes.keys():
            own = {"HOST_ID": host, "HTTP": self.http[host], "ADMIN": self.admin[host]}
            process = running(self.folder, EXAMPLES / "embed/service.py", **self.env, **own)
            self.processes[host] = self.enter_context(process)
        wait_for(lambda: all(call(at, "/report") for at in self.http.values()), "report")

    def trial(self, *, raft_leader, stop=signal.SIGKILL, settle_s=0.0):
        """Return the seconds that each part took to fail over."""
        self.start_missing()
        report = wait_for(lambda: call(self.http["a"], "/report"), "report")
        victim = report["by"]
        survivors = [host for host in self.http if host != victim]
        first, second = (self.http[host] for host in survivors)
        admin, to = self.admin[victim], {"to": victim if raft_leader else survivors[0]}

        def has_moved():
            leader = call(admin, "/v1/cluster").get("leader") or victim
            return leader == to["to"] or call(self.admin[leader], "/v1/leader:transfer", "POST", to)

        wait_for(has_moved, "leadership transfer")
        earlier = wait_for(lambda: call(first, "/export", "POST"), "export")
        self.pool.submit(call, self.http[victim], "/export?seconds=600", "POST")
        wait_for(lambda: "export" in str(call(admin, "/v1/locks")), "lock")
        pricing = {"discount_percent": (call(first, "/pricing")["discount_percent"] + 1) % 100}
        time.sleep(settle_s)
        checks = {
            "task": lambda: call(first, "/report").get("token", 0) > report["token"],
            "lock": lambda: call(first, "/export", "POST").get("token", 0) > earlier["token"],
            "config": lambda: (
                call(first, "/pricing", "PUT", pricing) and call(second, "/pricing") == pricing
            ),
        }
        process, began = self.processes.pop(victim), time.monotonic()
        process.send_signal(stop)

        def seconds(part):
            wait_for(checks[part], part)
            return time.monotonic() - began

        times = dict(zip(checks, self.pool.map(seconds, checks), strict=True))
        if stop == signal.SIGTERM:
            assert process.wait(MAX_WAIT_S) == 0
        process.kill()
        process.wait()
        return times


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--trials", type=int, default=8)
    parser.add_argument("--lease", type=float)
    parser.add_argument("--signal", choices=("SIGKILL", "SIGTERM", "SIGSTOP"), default="SIGKILL")
    args = parser.parse_args()
    stop = signal.Signals[args.signal]
    with tempfile.TemporaryDirectory() as folder, Replicas(Path(folder), args.lease) as replicas:
        for role in ("leader", "follower"):
            # The random pause spreads the signal over the interval between two lease renewals.
            trials = [
                replicas.trial(raft_leader=role == "leader", stop=stop, settle_s=pause)
                for pause in (random.uniform(3, 6.5) for _ in range(args.trials))
            ]
            for part in trials[0]:
                times = sorted(trial[part] for trial in trials)
                median = statistics.median(times)
                print(f"Raft {role}, {part}: {median:.2f} s ({times[0]:.2f} to {times[-1]:.2f})")


if __name__ == "__main__":
    main()
