"""Resets the propagated variables and the tracer provider, which are global to the process."""

import pytest

from quorate.core.telemetry import tracing
from tests.hosts.tracing.witness import SEEN


@pytest.fixture(autouse=True)
def nothing_travels(monkeypatch):
    monkeypatch.setattr(tracing, "_variables", {})
    SEEN.clear()


@pytest.fixture
def started():
    """Gives the spans that have started. Those of a killed host never end."""
    return []


@pytest.fixture
def spans(monkeypatch, started):
    """Gives the spans that have ended."""
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.sdk.trace.export import SimpleSpanProcessor
    from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

    provider, exporter = TracerProvider(shutdown_on_exit=False), InMemorySpanExporter()
    processor = SimpleSpanProcessor(exporter)
    processor.on_start = lambda span, parent_context=None: started.append(span)
    provider.add_span_processor(processor)
    monkeypatch.setattr("opentelemetry.trace._TRACER_PROVIDER", provider)
    return exporter.get_finished_spans
