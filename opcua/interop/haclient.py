"""Runs asyncua's HaClient at the URLs that are given, until standard input ends.

It prints "uses URL" or "uses none" when the client's choice changes, and "hears URI" for each
notification of ServerArray, which begins with the ApplicationUri of the server that sent it.
"""

import asyncio
import sys

import asyncua
from asyncua.client.ha.ha_client import HaClient, HaConfig, HaMode


class Handler:
    def datachange_notification(self, node, value, data):
        print("hears", value[0], flush=True)


async def main(urls):
    print("version", asyncua.__version__, flush=True)
    # Only the timers are not the defaults, which are 15 s.
    client = HaClient(HaConfig(HaMode.WARM, keepalive_timer=0.3, manager_timer=1, reconciliator_timer=0.3, urls=urls))
    await client.start()
    subscription = await client.create_subscription(100, Handler())
    await client.subscribe_data_change(subscription, ["i=2254"])
    ended = asyncio.create_task(asyncio.to_thread(sys.stdin.read))
    before = None
    while not ended.done():
        now = client.active_client.server_url.geturl() if client.active_client else "none"
        if now != before:
            print("uses", now, flush=True)
            before = now
        await asyncio.wait([ended], timeout=0.05)
    await client.stop()


asyncio.run(main(sys.argv[1:]))
