"""Makes `logs.tar.xz`: a log for each command version, and what its release made of that log.

A crashed host applies the end of its log again, under the version that the log had then. Each
scenario below therefore has commands whose effect differs between two versions. After adding a
version branch to the state machine, add a scenario and the previous release, and run
`python -m tests.released.make_logs`.
"""

import io
import tarfile
import tempfile
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from zoneinfo import ZoneInfo

from quorate.core.calls.caller import digest
from quorate.core.machine import commands, ops
from quorate.core.machine.agents import agent_commands
from quorate.core.machine.jobs import job_commands as jobs
from quorate.core.machine.jobs.job_commands import Options, Take
from quorate.core.machine.large_values import hash_reference
from quorate.core.machine.limits import REQUESTS_BYTES_MAX, REQUESTS_CROWDED_RATIO
from quorate.core.machine.request_ids import with_timeless
from quorate.core.machine.write_batch import AGENT_MESSAGES
from quorate.core.values import codec
from tests.live.releases import COMMAND_VERSIONS, run_python, source_tree
from tests.released import apply_log
from tests.released.support import LOGS

NOW_MS = 1_700_000_000_000
TTL_MS = 60_000
ONE = codec.encode_value(1)


@dataclass
class Settings:
    values: dict


def new_jobs(*ids, **options):
    return [(id_, ONE, Options(**options) if options else None) for id_ in ids]


def comparisons(version):
    stored, reordered = (
        codec.encode_value(Settings(dict.fromkeys(keys, 1))) for keys in ("ab", "ba")
    )
    for key in ("cas", "txn"):
        yield commands.put(key, stored)
    yield commands.compare_and_set("cas", ONE, target="value", operand=reordered)
    for operand in (hash_reference(stored), reordered):
        yield commands.txn([commands.compare("txn", "value", "=", operand)], [commands.get("txn")])


def named_zones(version):
    noon = datetime(2026, 7, 1, 12, tzinfo=ZoneInfo("Europe/Paris"))
    yield commands.put("key", codec.encode_value(noon))
    fixed = codec.encode_value(datetime.fromisoformat(noon.isoformat()))
    yield commands.compare_and_set("key", ONE, target="value", operand=fixed)


def tombstones(version):
    yield commands.put_stamped("key", ONE, 1, "s:store")
    yield commands.put_stamped("key", None, 2, "s:store")


def finished_jobs(version):
    """The revision of a take is its token, so the scenarios with reports begin an empty log."""
    yield jobs.put("q", NOW_MS, new_jobs("plain", "fenced"))
    yield jobs.put("q", NOW_MS, new_jobs("plain"))
    yield jobs.exchange("q", NOW_MS, [], Take(0, 2, TTL_MS, taker=1))
    yield commands.txn([], [commands.put("done", ONE), (ops.JOB_FINISH, "q", "plain")])
    yield commands.txn([], [commands.put("done", ONE), (ops.JOB_FINISH, "q", "fenced", 3)])


def failed_jobs(version):
    yield jobs.set_rules("q", {"key_limit": 1})
    yield jobs.put("q", NOW_MS, [*new_jobs("retried", "next", key="k"), *new_jobs("dead")])
    yield jobs.exchange("q", NOW_MS, [], Take(0, 2, TTL_MS, taker=1))
    reports = [("retried", 3, "fail", "an error"), ("dead", 3, "give up", "an error")]
    yield jobs.exchange("q", NOW_MS + 1, reports, Take(0, 1, TTL_MS, taker=2))


def priorities_of_a_key(version):
    yield jobs.set_rules("q", {"key_limit": 100})
    for key in "ab":
        for priority in range(3):
            ids = (f"{key}{priority}{number}" for number in range(8))
            yield jobs.put("q", NOW_MS, new_jobs(*ids, key=key, priority=priority))
    yield jobs.exchange("q", NOW_MS, [], Take(0, 30, TTL_MS, taker=1))


def idle_workers(version):
    workers = [Take(0, 4, TTL_MS, taker=number, process=number, waiter=number) for number in (4, 8)]
    for take in workers:
        yield jobs.exchange("asked", NOW_MS, [], take)
    yield jobs.put("asked", NOW_MS, new_jobs(*"abcd"))
    yield jobs.exchange("asked", NOW_MS, [], workers[0]._replace(taker=1))
    if version >= 9:
        for take in workers:
            yield jobs.exchange("offered", NOW_MS, [], take.with_offers(0), "a")
        yield jobs.put("offered", NOW_MS, new_jobs(*"abcd"))


def withdrawn_offers(version):
    take = Take(0, 4, TTL_MS, taker=1, process=4, waiter=7)
    yield jobs.exchange("q", NOW_MS, [], take, "a")
    yield jobs.put("q", NOW_MS, new_jobs("offered"))
    yield jobs.exchange("q", NOW_MS, [], Take(0, 0, 1, taker=2, waiter=7))
    yield jobs.exchange("q", NOW_MS, [], take._replace(taker=3), "b")


def crowded_requests(version):
    value = codec.encode_value(bytes(900_000))
    yield commands.turn_requests(0)
    yield commands.put("large", value)
    for number in range(int(REQUESTS_BYTES_MAX * REQUESTS_CROWDED_RATIO / len(value)) + 3):
        yield commands.once(number.to_bytes(16), 0, commands.txn([], [commands.get("large")]))


def revoked_locks(version):
    for lease in (7, 8):
        yield commands.lease_grant(TTL_MS, lease)
        yield commands.lock_acquire("lock", lease, b"owner", wait=True)
        yield commands.election_campaign("election", lease, ONE, b"owner", wait=True)
    yield commands.lease_revoke(7)
    yield commands.lock_release("lock", 7, b"owner")
    yield commands.lock_release("lock", 8, b"owner")


def handled_messages(version):
    yield commands.put_stamped("agent*1*1", ONE, 0, AGENT_MESSAGES)
    yield commands.put_stamped("agent*1*1", None, 0, AGENT_MESSAGES)


def stop_with_messages(version):
    yield commands.put_stamped("agent*1*1", ONE, 0, AGENT_MESSAGES)
    yield agent_commands.agent_start("agent", "Kind")
    yield agent_commands.agent_stop("agent")


def expired_keys(version):
    yield commands.put("key", ONE, (TTL_MS, NOW_MS))
    yield commands.tick(1, 1, NOW_MS + TTL_MS, 0)


def other_ttls(version):
    for ttl_ms in (TTL_MS, TTL_MS - 1):
        fingerprint = with_timeless(digest(ttl_ms), digest())
        put = commands.put("key", ONE, (ttl_ms, NOW_MS))
        yield commands.once(bytes(16), ops.PUT, put, fingerprint)


def large_only_with_marks(version):
    """A value's marks can make it large, so that a reference is compared with an inline value."""
    yield commands.put("key", ONE)
    yield commands.txn(
        [commands.compare("key", "value", "!=", hash_reference(ONE))],
        [commands.put("differs", ONE)],
    )


SCENARIOS = {
    comparisons: (3, 4, 7, 9, 10, 11, 12),
    named_zones: (11, 12),
    tombstones: (3, 4, 7, 9, 10, 11, 12),
    finished_jobs: (7, 9, 10, 11, 12),
    failed_jobs: (7, 9, 10, 11, 12),
    priorities_of_a_key: (7, 9, 10, 11, 12),
    idle_workers: (7, 9, 10, 11, 12),
    withdrawn_offers: (11, 12),
    crowded_requests: (7, 9),
    revoked_locks: (11, 12),
    handled_messages: (11, 12),
    stop_with_messages: (11, 12),
    expired_keys: (11, 12),
    other_ttls: (12,),
    large_only_with_marks: (12,),
}
"""The command versions for which each scenario is stored."""


def log_of(scenario, version):
    """Return the entries of a group that switches to `version`, and then runs the scenario."""
    switch = [commands.tick(1, 1, NOW_MS, 0, version)] if version > 5 else []
    proposed = [commands.open_session(0), *switch, *scenario(version)]
    return [
        commands.encode_batch(1, sequence, [(sequence, *command)], version)
        for sequence, command in enumerate(proposed, 1)
    ]


def outcome_on(commit, entries):
    with tempfile.NamedTemporaryFile() as file:
        Path(file.name).write_bytes(codec.dumps(entries))
        done = run_python(source_tree(commit), apply_log.__file__, file.name)
        assert done.returncode == 0, done.stderr
        return codec.loads(Path(file.name).read_bytes())


def main():
    releases = {version: commit for commit, version in COMMAND_VERSIONS.items()}
    with tarfile.open(LOGS, "w:xz") as archive:
        for scenario, versions in SCENARIOS.items():
            for version in versions:
                entries = log_of(scenario, version)
                data = codec.dumps([entries, outcome_on(releases[version], entries)])
                member = tarfile.TarInfo(f"{scenario.__name__}-{version}")
                member.size = len(data)
                archive.addfile(member, io.BytesIO(data))


if __name__ == "__main__":
    main()
