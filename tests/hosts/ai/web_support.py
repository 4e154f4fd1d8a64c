"""Code that is shared by `test_web.py` and related tests."""

from contextlib import asynccontextmanager

from starlette.exceptions import HTTPException

from quorate.ai import Chat, ChatApp
from tests.hosts.ai.models import PARROT, pay
from tests.hosts.runs.hosts import one_on_b


class Parrot(Chat):
    model = PARROT
    retry = 4
    tools = (pay,)
    ask_first = ("pay",)
    when_unapproved = "deny"


@asynccontextmanager
async def served(kind, cls=Parrot, **options):
    async with one_on_b(cls) as (cluster, chat):

        def browser(host="a", chat_id="one"):
            async def chat_of(request, id_):
                if id_ == "secret":
                    raise HTTPException(403, "not yours")
                return cluster.hosts[host].agents.get(cls, id_)

            app = ChatApp(chat_of, protocol=kind.protocol, **options)
            return kind(app, chat_id)

        yield cluster, chat, browser
