"""Untrusted trace headers, and misuse of the tracing API."""

import subprocess
import sys
from contextvars import ContextVar

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from opentelemetry.trace import get_current_span
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

import quorate
from quorate.core.telemetry import tracing
from quorate.core.telemetry.traceparent import read_parent, read_state
from tests.hosts.tracing.witness import HEADERS, PARENT, TRACE, an_order, tenant

pytestmark = pytest.mark.slow

fuzzed = settings(
    max_examples=200, deadline=None, derandomize=True, suppress_health_check=list(HealthCheck)
)
ODD = "0af-F_+ \t\r\n\0,=@\u0663\udcff"


def test_every_header_one_edit_away_is_read_as_opentelemetry_reads_it():
    for base in (PARENT, f"f1{PARENT[2:]}", f"00-{1:032x}-{1:016x}-00"):
        for at in range(len(base) + 1):
            for text in {base[:at] + c + base[at + cut :] for c in ("", *ODD) for cut in (0, 1)}:
                context = TraceContextTextMapPropagator().extract({"traceparent": text})
                theirs, ours = get_current_span(context).get_span_context(), read_parent(text)
                valid = theirs.is_valid and "\n" not in text  # it overlooks one at the end
                assert (ours and ours[:2]) == (theirs[:2] if valid else None), repr(text)


@fuzzed
@given(st.integers(0, 60), st.integers(0, 4), st.text(ODD), st.text(ODD), st.text(ODD) | st.text())
def test_any_incoming_trace_headers_give_valid_outgoing_headers(at, cut, put, state, id_):
    parent = PARENT[:at] + put + PARENT[at + cut :]
    for text in (parent, PARENT):
        with quorate.traced({"TraceParent": text, "tracestate": state, "x-correlation-id": id_}):
            out = quorate.trace_headers()
        assert all(one.isprintable() and len(one) <= 512 for one in out.values())
        with quorate.traced(out):
            assert quorate.trace_headers() == out


KEYS = st.sampled_from(["c", "t", "s", "v", "tenant", 7])
LEAVES = st.none() | st.integers() | st.binary() | st.text(ODD) | st.just(PARENT)


@fuzzed
@given(LEAVES | st.dictionaries(KEYS, LEAVES | st.dictionaries(KEYS, LEAVES)))
def test_whatever_a_message_brings_it_is_handled(carried):
    quorate.carry(tenant)
    with tracing.resumed(carried, "work"):
        assert set(tracing.capture() or ()) <= set("ctsv")
    assert tracing.capture() is None


def test_later_versions_and_long_states():
    assert str(read_parent(f"cc{PARENT[2:-2]}f1-more")) == PARENT
    assert read_state("a=1, ,B=2,a=3,\tc@d=x y") == "a=1,c@d=x y"
    assert read_state(",".join(f"k{n}=1" for n in range(99))).count("=") == 32
    assert read_state(",".join(f"k{n}={'v' * 200}" for n in range(9))).count("=") == 2


def test_headers_change_only_what_they_name():
    with an_order():
        with quorate.traced({"traceparent": TRACE}):
            assert quorate.trace_headers() == HEADERS and tenant.get() == "acme"
        with quorate.traced({"traceparent": PARENT}):
            assert "tracestate" not in quorate.trace_headers()


def test_a_process_hands_on_variables_that_it_does_not_know():
    with an_order():
        sent = tracing.capture()
    tracing._variables.clear()
    with tracing.resumed(sent, "work"):
        assert tenant.get(None) is None and tracing.capture() == sent


@pytest.mark.parametrize(
    ("variable", "value", "said"),
    [
        *((quorate.correlation_id, id_, "up to 128 bytes") for id_ in (7, "é" * 65, "a\nb")),
        (tenant, object(), "'tenant' cannot be propagated"),
        (tenant, "x" * 8192, "8192 at most"),
    ],
    ids=range(5),
)
def test_an_unencodable_context_is_refused(variable, value, said):
    with an_order(), pytest.raises(quorate.QuorateError, match=said):
        variable.set(value)
        tracing.capture()


def test_wrong_variables_and_goals_are_refused():
    quorate.carry(tenant, tenant, quorate.correlation_id)
    for wrong in ("tenant", ContextVar("tenant"), quorate.request_id):
        with pytest.raises(quorate.UsageError):
            quorate.carry(wrong)
    with pytest.raises(quorate.LimitExceeded, match="32 at most"):
        quorate.carry(*(ContextVar(f"v{n}") for n in range(32)))
    for wrong in ({"ms": 0}, {"ms": "1"}, {"ms": float("nan")}, {"ms": 1, "ratio": 99}):
        with pytest.raises(quorate.UsageError):
            quorate.within(**wrong)
    with pytest.raises(quorate.UsageError, match="within"):
        quorate.options(goal=200)


def test_opentelemetry_is_used_only_once_it_is_configured():
    program = f"""if True:
        import sys, quorate
        quorate.Host
        def parent():
            with quorate.traced({HEADERS}, "work"):
                return quorate.trace_headers()["traceparent"]
        assert parent() == {PARENT!r} and "opentelemetry" not in sys.modules
        from opentelemetry import trace
        from opentelemetry.sdk.trace import TracerProvider
        assert parent() == {PARENT!r} and "quorate.core.telemetry.otel" not in sys.modules
        trace.set_tracer_provider(TracerProvider())
        assert parent() != {PARENT!r} and {TRACE!r} in parent()
    """
    subprocess.run([sys.executable, "-c", program], check=True)
