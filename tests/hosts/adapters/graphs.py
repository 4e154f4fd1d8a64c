"""Graphs and checks that the LangGraph tests share."""

import operator
import os
from typing import Annotated, TypedDict

from langgraph.checkpoint.conformance import checkpointer_test, validate
from langgraph.graph import END, START, StateGraph
from langgraph.types import interrupt

os.environ["LANGSMITH_TRACING_V2"] = "false"  # this name takes precedence over the others


class State(TypedDict):
    log: Annotated[list, operator.add]


def thread(name="t", **more):
    return {"configurable": {"thread_id": name, **more}, "recursion_limit": 1000}


def chain(*nodes, state=State):
    """Build a graph that runs the nodes one after the other."""
    builder, last = StateGraph(state), START
    for number, node in enumerate(nodes):
        builder.add_node(f"n{number}", node, input_schema=state)
        builder.add_edge(last, f"n{number}")
        last = f"n{number}"
    return builder.add_edge(last, END)


def says(text):
    async def node(state):
        return {"log": [text]}

    return node


def blocks_and_asks(state):
    return {"log": [interrupt("approve?")]}


async def asks(state):
    return blocks_and_asks(state)


async def check_conformance(saver):
    @checkpointer_test(name="quorate")
    async def factory():
        yield saver

    report = await validate(factory)
    assert [failure for one in report.results.values() for failure in one.failures] == []
    assert len(report.results) >= 8
    assert all(one.detected and one.passed and one.tests_passed for one in report.results.values())
