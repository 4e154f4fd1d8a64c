"""Host processes get SIGTERM one after the other while threads write through a sync client."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import quorate.sync
from tests.live.processes import HostProcess, cluster, wait_for_leader

pytestmark = pytest.mark.processes


def test_sigterm_of_each_host_fails_no_write_of_a_sync_client(tmp_path):
    stop = threading.Event()

    def write(client):
        done = 0
        while not stop.is_set():
            client.kv.increment("n")
            done += 1
        return done

    with (
        cluster(tmp_path, "a", "b", "c") as hosts,
        quorate.sync.connect(hosts["a"].admin, timeout=60, silence=30) as client,
        ThreadPoolExecutor(4) as pool,
    ):
        client.kv.put("n", 0)
        writers = [pool.submit(write, client) for _ in range(4)]
        try:
            for _ in hosts:
                host_id = client.statistics()["host"]
                old = hosts[host_id]
                assert old.stop() == 0
                words = old.process.args[old.process.args.index("--json") + 1 :]
                hosts[host_id] = HostProcess(words, old.log)  # on another admin port
                wait_for_leader(hosts)
        finally:
            stop.set()
        assert sum(writer.result() for writer in writers) == client.kv.get("n") > 0
        assert client.statistics()["connections_total"] >= 4
