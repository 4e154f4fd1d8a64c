"""The systems under test, quorate and its peers, with a common interface."""

from quorate.bench.systems.agent_system import AgentSystem
from quorate.bench.systems.bare import BareCluster
from quorate.bench.systems.base import System
from quorate.bench.systems.casty import Casty
from quorate.bench.systems.celery import Celery, CeleryOnQuorate
from quorate.bench.systems.dbos import DbosPostgres
from quorate.bench.systems.etcd import Etcd
from quorate.bench.systems.etcd_python import EtcdPython
from quorate.bench.systems.langgraph import KINDS as LANGGRAPH
from quorate.bench.systems.pysyncobj import PySyncObj, PySyncObjUnbatched
from quorate.bench.systems.quorate_agents import AgentGroup
from quorate.bench.systems.quorate_http import QuorateClients
from quorate.bench.systems.quorate_kv import QuorateGroup
from quorate.bench.systems.ray import Ray
from quorate.bench.systems.redis import Redis, RedisWait, RedisWaitAof

SYSTEMS: dict[str, type[System]] = {
    system.name: system
    for system in (
        *(QuorateGroup, QuorateClients, PySyncObj, PySyncObjUnbatched, Etcd, EtcdPython),
        *(BareCluster, Redis, RedisWait, RedisWaitAof, Celery, CeleryOnQuorate),
    )
}
"""The key-value and queue systems as the report lists them, quorate first."""

AGENT_SYSTEMS: dict[str, type[AgentSystem]] = {
    system.name: system for system in (AgentGroup, Casty, Ray, DbosPostgres, *LANGGRAPH)
}
"""The agent systems, quorate first."""

NAMES: tuple[str, ...] = tuple(dict.fromkeys((*SYSTEMS, *AGENT_SYSTEMS)))
