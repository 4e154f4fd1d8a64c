"""Checks that every command of the Raft log is known wherever commands are told apart.

A new code in `core/machine/ops.py` needs a row in `ROWS`. The failures then list what is missing.
"""

import re
from pathlib import Path
from typing import NamedTuple
from unittest.mock import AsyncMock, Mock

import pytest

from quorate.core.errors import UsageError
from quorate.core.group.admission import flow_of
from quorate.core.machine import commands, ops
from quorate.core.machine.agents import agent_commands as agents
from quorate.core.machine.checks import _TXN_CHECKS, CHECKS
from quorate.core.machine.jobs import job_commands as jobs
from quorate.core.machine.machine import Machine
from quorate.core.machine.request_ids import scope_of
from quorate.core.machine.txn import Transactions
from quorate.core.version import COMMAND_VERSION, COMMAND_VERSION_MIN
from quorate.hosts.node.disk_space.data_growth import adds_data
from quorate.hosts.server.rpc import group as handlers
from quorate.hosts.server.rpc.connection import CALLS
from tests.core.machine.dict_store import DictStore
from tests.scenarios import run_scenario

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[3]
NS, ID = "namespace", bytes(16)
PUT = commands.put("k", b"v", ns=NS)


class Row(NamedTuple):
    example: tuple
    """A valid command. Its namespace, if it has one, is `NS`."""
    version: int
    """The command version that introduced it."""
    clients: bool
    """Whether a client proposes it itself, instead of calling a host that does."""
    charged: bool
    """Whether it stores a program's data, so that the disk quota applies."""
    flow: bool
    """Whether it waits with its namespace, queue or agent under load, not with all the rest."""


def rows(version, *examples, clients, charged, flow):
    return {example[0]: Row(example, version, clients, charged, flow) for example in examples}


CLIENT_DATA = {"clients": True, "charged": True, "flow": True}
CLIENT_DELETE = {"clients": True, "charged": False, "flow": True}
CLIENT_CONTROL = {"clients": True, "charged": False, "flow": False}
HOST_DATA = {"clients": False, "charged": True, "flow": True}
HOST_WORK = {"clients": False, "charged": False, "flow": True}
HOST_CONTROL = {"clients": False, "charged": False, "flow": False}

ROWS = {
    **rows(1, commands.open_session(0), commands.close_session(), **HOST_CONTROL),
    **rows(1, PUT, commands.compare_and_set("k", b"v", ns=NS), **CLIENT_DATA),
    **rows(1, commands.delete("k", NS), commands.delete_prefix("k", NS), **CLIENT_DELETE),
    **rows(1, commands.txn([], [PUT]), **CLIENT_DATA),
    **rows(1, commands.get("k", NS), commands.range_("k", ns=NS), **CLIENT_DELETE),
    **rows(
        1,
        *(commands.lease_grant(5000), commands.lease_revoke(1)),
        *(commands.lock_acquire("n", 1), commands.lock_release("n", 1)),
        *(commands.election_campaign("n", 1), commands.election_resign("n", 1)),
        *(commands.election_proclaim("n", 1, b"v"), commands.name_register("n", b"v")),
        *(commands.name_unregister("n"), commands.name_update_meta("n", b"v")),
        **CLIENT_CONTROL,
    ),
    **rows(1, commands.lease_expire(1, 1), **HOST_CONTROL),
    **rows(2, commands.put_stamped("k", b"v", 1, NS), **HOST_DATA),
    **rows(
        3,
        *(agents.agent_start("a", "Kind"), agents.agent_bind("a", 1, "h", 1, "move")),
        *(agents.agent_stop("a"), agents.agent_update("a"), agents.agent_own("a", "agent:b")),
        *(agents.agent_link("a", "b"), agents.agent_monitor("a", "b"), agents.agent_sweep()),
        **HOST_CONTROL,
    ),
    **rows(3, agents.agent_commit("a", 1), **HOST_WORK),
    **rows(4, commands.once(ID, ops.PUT, PUT), **CLIENT_DATA),
    **rows(4, commands.turn_requests(1), **HOST_CONTROL),
    **rows(5, commands.tick(1, 1, 1, 0), **HOST_CONTROL),
    **rows(6, jobs.put("q", 1, [("j", b"v", None)]), **HOST_DATA),
    **rows(
        6,
        *(jobs.exchange("q", 1, []), jobs.retry("q", 1, "j", "r"), jobs.cancel("q", 1, "j")),
        *(jobs.set_rules("q", {}), jobs.purge("q", 1, ["done"])),
        **HOST_WORK,
    ),
    **rows(6, jobs.sweep(1), jobs.expire_takes(1, []), jobs.deliver("q", 1, []), **HOST_CONTROL),
    **rows(7, commands.put_chunk(ID, 1, 0, b"v"), (ops.WITH_UPLOADS, [], PUT), **CLIENT_DATA),
    **rows(8, commands.forget_requests([ID]), **HOST_CONTROL),
    **rows(9, commands.collect_tombstones(NS, []), **HOST_CONTROL),
    **rows(9, (ops.JOB_FINISH, "q", "j"), **CLIENT_CONTROL),
    **rows(12, commands.extend("k", (5000, 1), NS), **CLIENT_DELETE),
    **rows(10, commands.increment("k", 1, ns=NS), **CLIENT_DATA),
    **rows(12, commands.shards_exchange("n", 1, 1), **CLIENT_CONTROL),
}
UNLESS_KEY = "; for a write of a key, add it to ops.KEY_WRITES instead"
CLOSED_VERSION, CLOSED_COMMANDS = 12, 50
"""The last released command version, and how many commands it has."""
CODES = {name: code for name, code in vars(ops).items() if type(code) is int and code > 0}
DOCUMENTED_AS = {"JOBS_RULES": "set_rules", "JOBS_EXPIRE": "expire_takes", "RANGE": "range_"}
DOCUMENTED_AS["JOB_FINISH"] = "finish_job"


def client_may_propose(command, version=COMMAND_VERSION):
    """Return whether a host lets a client's command into the log of a group of this version."""

    call = Mock(role="admin", request=Mock(body=b"", fence=True))  # a fence makes it a coroutine
    group = call.host.runtime.group
    group.propose = AsyncMock()
    group.machine.command_version = version
    group.read_time_ms = AsyncMock(return_value=1)
    try:
        run_scenario(handlers.propose(call, command))
    except UsageError:
        return False
    return True


def is_valid(command):
    try:
        commands.validate(command)
    except UsageError:
        return False
    return True


def gaps(row):
    """Yield what remains to be done for a command."""
    example, op = row.example, row.example[0]
    is_step = op in _TXN_CHECKS and op not in CHECKS
    command = commands.txn([], [example]) if is_step else example
    if not is_step and op not in Machine(DictStore())._handler_table():
        yield "apply it: _handler_table in core/machine/machine.py"
    if op in _TXN_CHECKS and op not in Transactions(Mock(), Mock(), Mock(), Mock())._run_by_op:
        yield "apply it in a transaction: core/machine/txn.py"
    if row.version > COMMAND_VERSION:
        yield "increase COMMAND_VERSION in core/version.py"
    if adds_data(Mock(), command) != row.charged:
        yield f"adds_data in data_growth.py must return {row.charged}{UNLESS_KEY}"
    if (flow_of(command) is not None) != row.flow:
        flow = "a flow" if row.flow else None
        yield f"flow_of in core/group/admission.py must return {flow}{UNLESS_KEY}"
    if not is_valid(command):
        yield "accept the example: CHECKS in core/machine/checks.py"
        return
    if NS in example and is_valid(commands.once(ID, op, command)) and scope_of(command) != NS:
        yield "charge its request IDs to its namespace: KEY_WRITES in core/machine/ops.py"
    with_ttl = (*example[:4], (5000, 1), *example[5:])
    if NS in example and is_valid(with_ttl) and not commands.has_ttl(with_ttl):
        yield "start the TTL that a client sends: has_ttl in core/machine/commands.py"
    where = "_check_allowed in hosts/server/rpc/group.py"
    if client_may_propose(command) != row.clients:
        yield f"{'allow' if row.clients else 'refuse'} it for clients: {where}"
    reserved = tuple(jobs.OUTBOX if part == NS else part for part in example)
    if NS in example and client_may_propose(commands.txn([], [reserved]) if is_step else reserved):
        yield f"refuse reserved namespaces: {where}"
    # An unknown command stops an older member. An unknown step only fails its transaction.
    is_newer = row.version > COMMAND_VERSION_MIN and not is_step
    if is_newer and client_may_propose(command, row.version - 1):
        yield f"raise Unsupported below version {row.version}: {where}"


@pytest.mark.parametrize("name", CODES)
def test_a_command_is_handled_everywhere(name):
    assert CODES[name] in ROWS, f"add an example of ops.{name} to ROWS in {__file__}"
    missing = list(gaps(ROWS[CODES[name]]))
    assert not missing, "\n- ".join((f"ops.{name} is incomplete:", *missing))


def test_codes_are_unique_and_released_versions_get_no_new_command():
    assert len(set(CODES.values())) == len(CODES), "two commands in ops.py have the same code"
    closed = sum(row.version <= CLOSED_VERSION for row in ROWS.values())
    assert closed == CLOSED_COMMANDS, f"a new command needs a version above {CLOSED_VERSION}"


def test_the_formats_page_names_every_command():
    page = (ROOT / "docs/internals/formats.md").read_text(encoding="utf-8")
    section = page.partition("## Raft log commands")[2].partition("\n## ")[0]
    names = {DOCUMENTED_AS.get(name, re.sub("^JOBS?_", "", name).lower()) for name in CODES}
    missing = names - set(re.findall(r"`(\w+)[(`]", section))
    assert not missing, f"add {sorted(missing)} to the commands in docs/internals/formats.md"


def matches(pattern, folder):
    sources = (path.read_text(encoding="utf-8") for path in (ROOT / folder).rglob("*.py"))
    names = {name for source in sources for name in re.findall(pattern, source)}
    assert names, f"{pattern} no longer matches anything in {folder}"
    return names


def test_a_client_may_make_every_read_of_the_shared_api():
    missing = matches(r"(?<![\w`])Machine\.(\w+)", "core/group") - handlers.READS.keys()
    assert not missing, f"add {missing} to READS in hosts/server/rpc/group.py"


def test_hosts_serve_every_call_that_the_client_names():
    pattern = r'(?:change|read|make|wait_for|_new_call)\(\s*(?:\S+, )?"(\w+\.\w+)"'
    missing = matches(pattern, "hosts/client") - CALLS.keys()
    assert not missing, f"declare {missing} in the CLIENT_CALLS of a module in hosts/operations"
