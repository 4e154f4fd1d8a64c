"""What `client.queue` stands on: each call is handed to the `Jobs` of a member."""

from __future__ import annotations

from functools import partial

from quorate.hosts.client.following import wait_for
from quorate.hosts.client.link import Link


class RemoteJobs:
    """It has what queues use of `Jobs`. A take whose answer is lost runs out."""

    def __init__(self, link: Link) -> None:
        for name in ("set_rules", "put", "settle", "retry", "cancel"):
            setattr(self, name, partial(link.change, f"jobs.{name}"))
        for name in ("get", "page", "describe"):
            setattr(self, name, partial(link.read, f"jobs.{name}"))
        for name in ("take", "ended"):
            setattr(self, name, partial(wait_for, link, f"jobs.{name}"))
