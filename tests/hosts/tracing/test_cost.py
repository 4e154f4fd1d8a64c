"""What a call pays for tracing when nothing is traced: counted, not timed."""

import sys

import quorate
from tests.hosts.runs.hosts import one_on_b


class Plain(quorate.Agent):
    async def nothing(self):
        return None


async def functions_of(call):
    called, before = [], sys.getprofile()

    def note(frame, event, _):
        ours = frame.f_code.co_filename.endswith(
            ("/tracing.py", "/log_context.py", "/method_latency.py")
        )
        if event == "call" and ours and frame.f_code.co_name != "_has_spans":
            called.append(frame.f_code.co_name)

    sys.setprofile(note)
    try:
        await call
    finally:
        sys.setprofile(before)
    return called


async def test_a_plain_ask_looks_twice_and_is_counted_also_after_a_traced_one():
    async with one_on_b(Plain) as (_, one):
        with quorate.traced({"X-Correlation-ID": "order-7"}):
            assert "handling" in await functions_of(one.nothing())
        assert await functions_of(one.nothing()) == ["in_use", "in_use", "add"]
