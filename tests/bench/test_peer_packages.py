"""The environment of a peer that imports quorate has what quorate needs."""

import tomllib
from pathlib import Path

from quorate.bench.systems.langgraph import LangGraph


def test_langgraph_has_the_dependencies_of_quorate():
    project = tomllib.loads((Path(__file__).parents[2] / "pyproject.toml").read_text())["project"]
    assert set(project["dependencies"]) <= set(LangGraph.peer.packages)
