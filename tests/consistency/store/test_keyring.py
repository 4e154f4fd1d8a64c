"""Fetching the key of session tokens keeps one deadline over both of its requests."""

from unittest.mock import AsyncMock, Mock

from quorate.consistency.guarantees.keyring import Keyring
from quorate.consistency.guarantees.tokens import KEY_BYTES
from quorate.core.errors import Refused
from tests.scenarios import run_scenario


def test_the_second_request_gets_only_the_time_that_is_left():
    kv = Mock(cas=AsyncMock(side_effect=Refused("exists")))
    kv.get = AsyncMock(return_value=bytes(KEY_BYTES))
    now = iter([10.0, 11.5]).__next__
    keyring = Keyring("c", None, kv, peek=lambda: None, fresh_bytes=bytes, stable=dict, now=now)
    run_scenario(keyring.ready(2.0))
    assert keyring.is_ready()
    assert kv.get.await_args.kwargs["timeout"] == 0.5
