"""The driver for tooz: its own test suite over three host processes, whose leaders are killed."""

import os
import re
import signal

import pytest

from quorate.core.wire.port_allocator import free_addresses
from tests.live.examples_support import running, wait_for
from tests.live.processes import HostProcess, wait_for_leader, words_of

pytestmark = pytest.mark.processes

TESTS_BETWEEN_KILLS = 8 if os.environ.get("QUORATE_SOAK") == "1" else 30


def test_the_suite_of_tooz_passes_while_leaders_are_killed(tmp_path):
    addresses, admins = (dict(zip("abc", free_addresses(3), strict=True)) for _ in range(2))
    ports, hosts, kills = ",".join(admins.values()), {}, 0

    def start(name):
        words = [*words_of(name, tmp_path, addresses), "--admin", admins[name]]
        hosts[name] = HostProcess(words, tmp_path / f"{name}.log")

    def said():
        return next(tmp_path.glob("log-*")).read_text()

    try:
        for name in "abc":
            start(name)
        wait_for_leader(hosts)
        url = f"quorate://{ports}?timeout=120&ttl=300&silence=60"
        with running(tmp_path, "-m", "tests.hosts.sync.tooz_suite", TOOZ_TEST_URL=url) as suite:
            for passed in range(TESTS_BETWEEN_KILLS, 65, TESTS_BETWEEN_KILLS):
                leader = wait_for_leader(hosts)
                wait_for(lambda n=passed: said().count("... ok") >= n or suite.poll(), "progress")
                hosts[leader].stop(signal.SIGKILL)
                kills += suite.poll() is None
                start(leader)
            assert suite.wait(600) == 0, said()[-6000:]
    finally:
        for host in hosts.values():
            host.stop(signal.SIGKILL)
    ran, skipped = map(int, re.search(r"Ran (\d+) .*skipped=(\d+)", said(), re.S).groups())
    print(f"{ran - skipped} passed, {skipped} skipped, {kills} leaders killed meanwhile")
    assert ran > 70 and skipped == 5 and kills


def test_a_wait_for_a_lock_ends_in_time_and_names_may_have_any_sign(host):
    from tooz import coordination

    one, other = (
        coordination.get_coordinator(
            f"quorate://{host.admin_address}/x", name, timeout=60, ttl=300, silence=60
        )
        for name in (b"a/%", b"b")
    )
    one.start()
    other.start()
    try:
        one.join_group_create(b"g/h")
        other.join_group_create(b"g")
        assert [one.get_members(group).get() for group in (b"g/h", b"g")] == [{b"a/%"}, {b"b"}]
        with one.get_lock(b"\0") as lock:
            assert lock.is_still_owner() and lock.token
            assert other.get_lock(b"\0").acquire(blocking=0.05) is False
    finally:
        one.stop()
        other.stop()
