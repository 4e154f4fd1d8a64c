"""Creates OpenTelemetry spans. No other module imports OpenTelemetry.

This module is imported only after the program has set a tracer provider, which does the sampling
and export. Arguments and results of calls are never put in a span.
"""

from collections.abc import Mapping
from functools import lru_cache

from opentelemetry import context, trace

from quorate.core.errors import RunStarted
from quorate.core.telemetry.traceparent import Parent
from quorate.core.version import VERSION


def current() -> tuple[Parent, str] | None:
    """Return the caller's current span and its `tracestate`, or None."""
    found = trace.get_current_span().get_span_context()
    if not found.is_valid:
        return None
    return Parent(found.trace_id, found.span_id, found.trace_flags), found.trace_state.to_header()


def clear() -> None:
    """Detach the current task from any span."""
    context.attach(context.Context())


@lru_cache(maxsize=1)
def _tracer(provider: trace.TracerProvider) -> trace.Tracer:
    return provider.get_tracer("quorate", VERSION)


class Span:
    """A span that becomes current on creation, as a child of `parent` or as a root.

    With an empty `name`, nothing is recorded and the parent itself becomes current.
    """

    def __init__(
        self, parent: Parent | None, state: str, name: str, kind: str, about: Mapping[str, str]
    ) -> None:
        within = context.Context()
        if parent is not None:
            states = trace.TraceState.from_header([state]) if state else None
            flags = trace.TraceFlags(parent.flags)
            remote = trace.SpanContext(parent.trace_id, parent.span_id, True, flags, states)
            within = trace.set_span_in_context(trace.NonRecordingSpan(remote), within)
        self._span: trace.Span = trace.INVALID_SPAN
        if name:
            tracer = _tracer(trace.get_tracer_provider())
            self._span = tracer.start_span(name, within, trace.SpanKind[kind.upper()], about)
            within = trace.set_span_in_context(self._span, within)
        self._token = context.attach(within)

    def answered(self, status: int) -> None:
        """Record the status code of an HTTP response."""
        self._span.set_attribute("http.response.status_code", status)
        if status >= 500:
            self._span.set_status(trace.StatusCode.ERROR)

    def end(self, error: BaseException | None) -> None:
        context.detach(self._token)
        if isinstance(error, Exception) and not isinstance(error, RunStarted):
            self._span.set_attribute("error.type", type(error).__qualname__)
            self._span.set_status(trace.StatusCode.ERROR, type(error).__name__)
            self._span.record_exception(error)
        self._span.end()
