"""A worker of an ordered consumer, on the official Python client. Usage: worker.py URL ORDERING_KEY

It passes each message to the test on the subject "handle". The answer is ack, nak, leave (a NAK, then exit)
or crash.
"""

import asyncio
import sys

import nats
from nats.js.api import ConsumerConfig


async def work(url: str, key: str) -> None:
    connection = await nats.connect(url, connect_timeout=60)
    js = connection.jetstream(timeout=60)
    config = ConsumerConfig(durable_name="workers", ack_wait=10, metadata={"myelin.dev/ordering-key": key})
    info = await js.add_consumer("ORDERS", config)
    active = (info.config.metadata or {}).get("_myelin.ordering_key")
    if active != key:
        sys.exit(f"the ordering key is {active!r}, not {key!r}")
    subscription = await js.pull_subscribe_bind("workers", "ORDERS")
    verdict = b"ack"
    while verdict in (b"ack", b"nak"):
        try:
            [message] = await subscription.fetch(1, timeout=5)
        except asyncio.TimeoutError:
            continue
        verdict = (await connection.request("handle", message.data, timeout=60)).data
        if verdict == b"ack":
            await message.ack()
        elif verdict != b"crash":
            await message.nak()
    await connection.flush()
    await connection.close()


asyncio.run(work(sys.argv[1], sys.argv[2]))
