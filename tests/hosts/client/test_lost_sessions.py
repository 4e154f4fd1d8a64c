"""A client's session learns that its writes were lost, once."""

import pytest

from quorate import SessionLost
from quorate.consistency.guarantees.tokens import Past
from tests.hosts.client.cluster_support import connected, scenario

pytestmark = pytest.mark.processes


@scenario
async def test_the_session_of_a_client_fails_once():
    async with connected() as (host, client):
        await host.store("s", consistency="eventual").put("k", 1, consistency="strong")
        await host.session().ready()
        session = client.session(
            host.runtime.stores.request_handler.plane.keyring.token(Past({12345: 7}))
        )
        with pytest.raises(SessionLost):
            await client.store("s", consistency="eventual").put("k", 2, session=session)
        await client.store("s", consistency="eventual").put("k", 3, session=session)
        assert await client.store("s", consistency="eventual").get("k", session=session) == 3
