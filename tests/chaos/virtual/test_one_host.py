"""A test on one host can ask for faults of links, which it does not have."""

from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.chaos.virtual.faults import LINKS


def test_faults_of_links_are_left_out_on_one_host(monkeypatch):
    planned = []
    monkeypatch.setattr(
        "quorate.chaos.virtual.cluster.plan", lambda seed, kinds, *_: planned.append(kinds) or []
    )
    for count in (1, 3):
        VirtualCluster(count, {}, seed=31, nemesis="kills,cuts").loop.close()
    alone, three = map(set, planned)
    assert alone and alone == three - set(LINKS) != three
