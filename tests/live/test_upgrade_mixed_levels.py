"""Data in which one level hides another on release 650d17a1 reads as its newest value.

Four hosts of that release write the data (mixed_levels_host.py). It is read after all of them were
stopped and started on this release.
"""

import json
import select
import subprocess
import sys
from itertools import count, product
from typing import NamedTuple

import pytest

from quorate.chaos.process.environment import child_environment
from quorate.core.wire.port_allocator import free_addresses
from tests.live import mixed_levels_host
from tests.live.releases import source_tree
from tests.tidy.source import ROOT

pytestmark = pytest.mark.processes

HOSTS = "abcd"
WAIT_S = 120
OLD_LEVELS = {"becomes-strong": "eventual", "becomes-eventual": "strong"}
NEW_LEVELS = {"becomes-strong": "strong", "becomes-eventual": "eventual"}
WRITES = {
    "eventual over strong": [("strong", "old"), ("eventual", "new")],
    "strong over eventual": [("eventual", "old"), ("strong", "new")],
    "eventual delete over strong": [("strong", "old"), ("eventual", None)],
    "only eventual": [("eventual", "new")],
}
"""The levels and values of a key's writes, in order. None is a delete."""


class Deployment:
    """The host processes."""

    def __init__(self, folder):
        self.folder = folder
        self.peers = dict(zip(HOSTS, free_addresses(len(HOSTS)), strict=True))
        self.processes = {}

    def restart(self, hosts, tree, levels):
        """Stop those of the hosts that run, and start all of them from `tree`."""
        running = [host for host in hosts if host in self.processes]
        for host in running:
            self.processes[host].stdin.close()
        for host in running:
            assert self.processes[host].wait(WAIT_S) == 0, self.log(host)
            self.processes[host].stdout.close()
        for host in hosts:
            words = [str(self.folder), host, json.dumps(self.peers), json.dumps(levels)]
            with (self.folder / f"{host}.log").open("ab") as log:
                self.processes[host] = subprocess.Popen(
                    [sys.executable, mixed_levels_host.__file__, *words],
                    cwd=tree,
                    env=child_environment(tree),
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                    stderr=log,
                    bufsize=0,
                )
        for host in hosts:
            self.call(host, "wait_for_ring", len(HOSTS))

    def call(self, host, *words):
        process = self.processes[host]
        process.stdin.write(json.dumps(words).encode() + b"\n")
        assert select.select([process.stdout], [], [], WAIT_S)[0], (words, self.log(host))
        answer = process.stdout.readline()
        assert answer, self.log(host)
        return json.loads(answer)

    def ask(self, host, agent, method, *arguments, level=None):
        return self.call(host, "ask", agent, level, method, *arguments)

    def read_keys(self, host, keys):
        return {key: self.call(host, "get", key) for key in keys}

    def log(self, host):
        return (self.folder / f"{host}.log").read_text()

    def kill_all(self):
        for process in self.processes.values():
            with process:
                process.kill()


@pytest.fixture
def deployment(tmp_path):
    deployment = Deployment(tmp_path)
    yield deployment
    deployment.kill_all()


class Data(NamedTuple):
    """The keys and agents, with their newest values."""

    read_keys: dict[str, str | None]
    updated_keys: dict[str, str | None]
    carts: dict[str, list[str]]


def write_keys(deployment, prefix):
    """Write each case to a key that host `a` owns, and to one that it does not own."""
    newest = {}
    for case, is_owner in product(WRITES, (True, False)):
        name = f"{prefix}/{case}/{'owned' if is_owner else 'not owned'}"
        key, owners = deployment.call("a", "find_key", name, "a", is_owner)
        for level, value in WRITES[case]:
            deployment.call(owners[0], "write", key, level, value)
            newest[key] = value
    return newest


def write_carts(deployment):
    """Fill agents of both kinds, with and without host `a` among the owners of their state."""
    items = {}
    for kind, is_owner in product(OLD_LEVELS, (True, False)):
        names = (f"{kind}:{is_owner}-{number}" for number in count())
        cart = next(
            name for name in names if ("a" in deployment.ask("a", name, "owners")) == is_owner
        )
        deployment.ask("a", cart, "put", "coupon", "expired", level="strong")
        deployment.ask("a", cart, "add", "tea", level="strong")
        deployment.ask("a", cart, "delete", "coupon", level="eventual")
        deployment.ask("a", cart, "add", "milk", level="eventual")
        items[cart] = ["tea", "milk"]
    return items


def write_data(deployment):
    read_keys, updated_keys = write_keys(deployment, "read"), write_keys(deployment, "updated")
    return Data(read_keys, updated_keys, write_carts(deployment))


def contents_of(items):
    return {"items": items, "coupon": None, "keys": ["items"], "history": items}


def use_data(deployment, data):
    """Read and update the data on host `a`. Return the values of the store's keys afterwards."""
    assert deployment.read_keys("a", data.read_keys) == data.read_keys
    marked = {key: f"{value}, marked" for key, value in data.updated_keys.items()}
    for key in marked:
        deployment.call("a", "mark", key)
    assert deployment.read_keys("a", marked) == marked
    for cart, items in data.carts.items():
        deployment.call("a", "move", cart, "a")
        assert deployment.ask("a", cart, "contents") == contents_of(items), cart
        deployment.ask("a", cart, "add", "jam")
        assert deployment.ask("a", cart, "contents") == contents_of([*items, "jam"]), cart
    return data.read_keys | marked


def test_hidden_values_of_650d17a1_are_read_after_an_upgrade(deployment):
    released = source_tree("650d17a1")
    deployment.restart(HOSTS, released, OLD_LEVELS)
    data = write_data(deployment)
    # The positive control: the release itself returns only strong writes.
    for key, value in deployment.read_keys("a", data.read_keys).items():
        assert (value == data.read_keys[key]) == ("strong over eventual" in key), key
    strong_cart = next(cart for cart in data.carts if cart.startswith("becomes-eventual"))
    assert deployment.ask("a", strong_cart, "contents")["items"] == ["tea"]

    deployment.restart(HOSTS, ROOT, NEW_LEVELS)
    newest = use_data(deployment, data)
    for host in HOSTS:
        assert deployment.read_keys(host, newest) == newest
    for cart, items in data.carts.items():
        assert deployment.ask("b", cart, "contents") == contents_of([*items, "jam"]), cart
