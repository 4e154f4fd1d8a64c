"""Reads what the host's end of a client's connection sends, without a socket."""

from quorate.hosts.client import frames


async def replies(handler, count):
    """Return the frames of the next messages, until there are `count`."""
    received = []
    while len(received) < count:
        received += frames.read_replies(await handler.next_message())
    return received
