"""Regenerates docs/images/dashboard.png from a running cluster: `make screenshot`.

The cluster runs for 15 minutes to fill the charts, or for the number of seconds given as argument.
"""

import asyncio
import io
import math
import sys
import time
from itertools import count

from PIL import Image

import quorate
from tests.browser import chromium, window
from tests.tidy.source import ROOT

TARGET = ROOT / "docs" / "images" / "dashboard.png"
CARTS = 120
WARM_UP_S = 900
WAVE_S = 400


class Cart(quorate.Agent):
    """Gives the dashboard some agents, writes and runs to show."""

    async def add(self, item: str) -> None:
        await self.state.put("last", item)

    @quorate.durable
    async def check_out(self) -> None:
        pass


async def send_receipt(number: int) -> None:
    pass


async def send_load(host: quorate.Host) -> None:
    """Call the carts in turn, at a rate that rises and falls, until cancelled."""
    for number in count():
        cart = host.agents.get(Cart, f"cart:{number % CARTS}")
        await cart.options(retry=10).add("tea")
        await host.kv.get("prices")
        if number % 3 == 0:
            await host.runs.start(cart.check_out(), retry=10)
            await host.queue("receipts").put(number, retry=10)
        await asyncio.sleep(1 + 0.4 * math.sin(math.tau * time.monotonic() / WAVE_S))


async def main(warm_up_s: float) -> None:
    """Take the picture, and reduce it to 256 colours to keep the file small."""
    cluster = quorate.Cluster.local(3, admin="127.0.0.1:0", cluster="shop", timeout_s=60)
    async with window(chromium()) as browser, cluster:
        for host in cluster.hosts.values():
            host.agents.register(Cart)
            await host.agents.ready(60)
        load = [asyncio.create_task(send_load(host)) for host in cluster.hosts.values()]
        load.append(asyncio.create_task(cluster.hosts["b"].queue("receipts").work(send_receipt)))
        ended, _ = await asyncio.wait(load, timeout=warm_up_s, return_when=asyncio.FIRST_EXCEPTION)
        for task in ended:
            task.result()
        page = await browser.new_page()
        await page.set_viewport_size({"width": 1200, "height": 888})
        await page.goto(f"http://{cluster.hosts['a'].admin_address}/")
        await page.wait_for_selector("#charts figure")
        await asyncio.sleep(5)  # the CPU load is measured between two refreshes
        picture = await page.screenshot()
        for task in load:
            task.cancel()
    Image.open(io.BytesIO(picture)).convert("RGB").quantize(256).save(TARGET, optimize=True)


if __name__ == "__main__":
    asyncio.run(main(float(sys.argv[1]) if sys.argv[1:] else WARM_UP_S))
