"""Pictures of the monitor for the documents: `make screenshots` writes them into docs/images/.

A cluster of three Redis primaries with Valkey replicas works for half a minute, then one primary is killed; the page is
taken in a wide, dark window and on a phone, the terminal's screen as Textual draws it.
"""

from __future__ import annotations

import argparse
import asyncio
import random
import re
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from redis.cluster import RedisCluster
from redis.exceptions import RedisError

from gossamer.ops.common.targets import Address, Target
from gossamer.ops.screens.feed import StatOptions
from gossamer.ops.screens.stat_screen import StatScreen
from support.systems.clusters import ClusterOfProcesses
from support.web.browser import Browser
from support.web.pages import open_page, served

IMAGES = Path(__file__).resolve().parents[3] / "docs" / "images"
WEB_FONTS = re.compile(r"@font-face \{.*?\}", re.DOTALL)  # the browser would fetch them from another site
NAMES = ("session", "cart", "order", "profile", "stock")


def work(port: int, stopped: threading.Event) -> None:
    """Clients that write and read, in waves."""
    client = RedisCluster("127.0.0.1", port)
    chance = random.Random(1)
    count = 0
    while not stopped.is_set():
        count += 1
        key = f"{chance.choice(NAMES)}:{int(chance.expovariate(0.002))}"
        try:
            if count % 3 == 0:
                client.set(key, "x" * int(chance.paretovariate(0.8) * 20 % 50_000))
            else:
                client.get(key)
        except RedisError:
            stopped.wait(0.2)
        if count % 40 == 0:
            stopped.wait(0.01 + 0.05 * (int(time.monotonic()) // 4 % 3))


async def draw_screen(port: int, seconds: float) -> str:
    """The terminal's screen after a while, as SVG."""
    options = StatOptions([Target((Address("127.0.0.1", port),))], interval_s=0.5, keys_per_second=500)
    app = StatScreen(options, False, [])
    try:
        async with app.run_test(size=(150, 30)) as pilot:
            await pilot.pause(seconds)
            return app.export_screenshot(title="gossamer stat")
    finally:
        app.close_feed()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--seconds", type=float, default=30, help="how long the servers work before the first picture"
    )
    arguments = parser.parse_args()
    IMAGES.mkdir(exist_ok=True)
    makes = ["redis-server"] * 3 + ["valkey-server"] * 3
    stopped = threading.Event()
    with ClusterOfProcesses(makes, shards=3, replicas=1) as cluster, Browser() as browser:
        threading.Thread(target=work, args=(cluster.nodes[0].port, stopped), daemon=True).start()
        with served(cluster.nodes[1], keys=500) as page:
            time.sleep(arguments.seconds)
            with ThreadPoolExecutor(1) as other:
                screen = draw_screen(cluster.nodes[1].port, arguments.seconds + 10)
                drawing = other.submit(asyncio.run, screen)
                time.sleep(arguments.seconds / 2)
                cluster.nodes[0].crash()
            for name, scheme, width, height in (("page", "light", 1280, 1000), ("phone", "dark", 390, 844)):
                browser.look_like(width, height, scheme)
                open_page(browser, page)
                browser.wait_for("document.querySelector('#keys td')")
                browser.picture(IMAGES / f"monitor-{name}.png")
        with tempfile.TemporaryDirectory() as directory:
            place = Path(directory) / "screen.svg"
            place.write_text(WEB_FONTS.sub("", drawing.result()), encoding="utf-8")
            browser.look_like(1480, 628, "dark")
            browser.open(place)
            browser.picture(IMAGES / "monitor-terminal.png")
        stopped.set()
    for image in sorted(IMAGES.glob("monitor-*.png")):
        print(image)


if __name__ == "__main__":
    main()
