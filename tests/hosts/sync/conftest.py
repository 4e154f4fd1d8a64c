"""One embedded host for the tests of a file, and a client of it for each."""

import pytest

import quorate.sync
from tests.hosts.client.cluster_support import PATIENT, Shop
from tests.scenarios import FAST


@pytest.fixture(scope="module")
def host(tmp_path_factory):
    patient = {"timeout_s": 60, "agent_lease_s": 60, "session_lease_s": 120}
    folder = tmp_path_factory.mktemp("sync") / "a"
    with quorate.sync.Host.open(folder, admin="127.0.0.1:0", **patient, **FAST) as made:
        made.agents.register(Shop)
        made.agents.ready(60)
        yield made


@pytest.fixture
def client(host):
    with quorate.sync.connect(host.admin_address, **PATIENT) as made:
        yield made
