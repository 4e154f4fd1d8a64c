"""Manual partitions: `up` starts a cluster, and `partition` and `heal` change its links.

These commands keep no state. They find the proxies through the run folder and ask them for the
state of each link, so it does not matter which process made a partition.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from quorate.chaos.live.cluster.links import Condition, proxy_name
from quorate.chaos.live.runner.options import RunOptions
from quorate.chaos.live.runner.progress import Echo
from quorate.chaos.live.runner.runner import Run
from quorate.chaos.live.toxiproxy.api import ToxiproxyApi
from quorate.chaos.process.lab_state import running_lab
from quorate.core.errors import UsageError

HOLE = Condition("black_hole")


async def up(hosts: int, folder: str, echo: Echo) -> int:
    """Run a cluster behind proxies until cancelled."""
    options = RunOptions(hosts=hosts, folder=folder, settings={"admin": "127.0.0.1:0"})
    run = Run(options, echo)
    with suppress(asyncio.CancelledError):
        async with run.opened() as cluster:
            for host in cluster.hosts:
                admin = run.admins.get(host, "no admin API")
                echo(f"{host}: {cluster.addresses[host]}, quorate status --admin {admin}")
            echo(f"partition it with: quorate chaos partition a / b,c --folder {folder}")
            echo(f"heal it with: quorate chaos heal --folder {folder}; stop it with Ctrl-C")
            await asyncio.Event().wait()
    run.folder.close()
    return 0


async def partition(folder: str, pairs: Sequence[tuple[str, str]], echo: Echo) -> int:
    """Drop all traffic on the given links. Raises `UsageError` or `ToxiproxyError`."""
    api = _api(folder)
    try:
        known = await api.proxies()
        for pair in pairs:
            if proxy_name(pair) not in known:
                there = sorted({name.partition("~")[0] for name in known})
                raise UsageError(
                    f"there is no link {pair[0]} -> {pair[1]}; hosts: {', '.join(there)}"
                )
        for pair in pairs:
            present = {toxic.key for toxic in known[proxy_name(pair)].toxics}
            for toxic in HOLE.toxics():
                if toxic.key not in present:
                    await api.add_toxic(proxy_name(pair), toxic)
    finally:
        await api.close()
    echo(f"cut: {', '.join(f'{one} -> {other}' for one, other in pairs)}")
    return 0


async def heal(folder: str, echo: Echo) -> int:
    """Restore all links."""
    api = _api(folder)
    healed: list[str] = []
    try:
        for name, proxy in (await api.proxies()).items():
            if proxy.enabled and not proxy.toxics:
                continue
            # removing a toxic from a live link can hang
            await api.update_proxy(name, enabled=False)
            for toxic in proxy.toxics:
                await api.remove_toxic(name, toxic.name)
            await api.update_proxy(name, enabled=True)
            healed.append(name.replace("~", " -> "))
    finally:
        await api.close()
    echo(f"healed: {', '.join(healed)}" if healed else "nothing was cut")
    return 0


def _api(folder: str) -> ToxiproxyApi:
    state: dict[str, Any] | None = running_lab(Path(folder))
    if state is None:
        raise UsageError(
            f"no cluster is running under {folder!r}: start one with `quorate chaos up`, or pass "
            "the --folder of a running one"
        )
    return ToxiproxyApi(str(state["toxiproxy"]))
