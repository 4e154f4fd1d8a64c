"""A pytest plugin that runs the tests of LangGraph's SQLite store on another store.

`QUORATE_ADMIN` names the hosts. If it is empty, the store is the in-memory control.
"""

import os
from contextlib import contextmanager

import pytest
from langgraph.store.memory import InMemoryStore
from langgraph.store.sqlite import SqliteStore

import quorate.sync
from quorate.langgraph import QuorateStore

ADDRESS = os.environ["QUORATE_ADMIN"]


class Control(InMemoryStore):
    def setup(self):
        """The tests call this to create SQLite's tables."""


@contextmanager
def open_store(path, index=None, ttl=None):
    if not ADDRESS:
        yield Control()
        return
    with quorate.sync.connect(ADDRESS, timeout=30, silence=30) as client:
        store = QuorateStore(client, namespace=os.urandom(8).hex(), ttl=ttl)
        store.setup = lambda: None
        yield store


@pytest.fixture(autouse=True)
def _replace_store(monkeypatch):
    monkeypatch.setattr(SqliteStore, "from_conn_string", staticmethod(open_store))
