"""Code that is shared by the tests of this folder."""

import functools
from typing import Annotated, TypedDict

from langgraph.channels.delta import DeltaChannel
from langgraph.checkpoint.conformance.test_utils import generate_checkpoint

from quorate.hosts.adapters.langgraph import checkpoints
from quorate.hosts.adapters.langgraph.kv_port import KvPort


async def rows(host, prefix=""):
    return [row async for row in host.kv.namespace("langgraph").range(prefix)]


async def history(saver, config):
    return [one async for one in saver.alist(config)]


async def save(saver, config, values, version=1, changed=None, **metadata):
    versions = dict.fromkeys(values, version)
    checkpoint = generate_checkpoint(channel_values=values, channel_versions=versions)
    return await saver.aput(config, checkpoint, metadata, versions if changed is None else changed)


async def check_no_chunk_is_lost_or_leaked(host):
    found = await rows(host, "t/")
    used = {
        checkpoints.chunk_key(checkpoints.thread_prefix(row.value["thread"]), name)
        for row in found
        if row.key.endswith(" ~")
        for name in checkpoints.chunk_names(row.value["values"].values())
    }
    assert used == {row.key for row in found if row.key.split("/")[2] == "v"}


def intercept(monkeypatch, hook):
    """Route each call on `kv` through `hook(call, method, args)`."""
    original = KvPort._call

    async def call(self, method, *args, **options):
        return await hook(functools.partial(original, self, method, *args, **options), method, args)

    monkeypatch.setattr(KvPort, "_call", call)


def extend(log, updates):
    return [*log, *(one for update in updates for one in update)]


class DeltaState(TypedDict):
    log: Annotated[list, DeltaChannel(extend, snapshot_frequency=7)]
    other: Annotated[list, DeltaChannel(extend, snapshot_frequency=3)]
