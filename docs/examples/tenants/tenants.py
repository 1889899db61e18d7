"""The publisher and the worker of docs/guides/tenants.md, in Python. That guide includes the sections."""

import asyncio
import json
import logging
import os
import signal
import sys

import nats
from nats.aio.client import Client
from nats.aio.msg import Msg
from nats.js import JetStreamContext
from nats.js.errors import APIError


# Section: submit
async def submit(js: JetStreamContext, tenant: str, job: str, pages: str) -> str:
    try:
        await js.publish(f"jobs.{tenant}.{job}", pages.encode(), headers={"Nats-Msg-Id": f"{tenant}.{job}"})
    except APIError as error:
        if error.err_code == 20013:
            return "too many jobs, try later"
        raise
    return "accepted"


# Section: work
async def work(connection: Client) -> None:
    consumer = await connection.jetstream().pull_subscribe_bind("workers", "jobs")
    # After SIGTERM, it finishes its job and takes no other.
    stopping = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopping.set)
    while not stopping.is_set():
        try:
            for job in await consumer.fetch(1):
                await answer(connection, job)
        except TimeoutError:
            pass
        except nats.errors.Error as error:
            logging.warning(error)
            await asyncio.sleep(1)
    await connection.flush()


async def answer(connection: Client, job: Msg) -> None:
    publisher = json.loads((job.headers or {}).get("Myelin-Publisher", "{}"))
    outcome = await run(connection, job)
    print(f"{job.subject} from {publisher.get('user', 'unknown')}: {outcome}", flush=True)
    await (job.ack() if outcome == "done" else job.nak())


async def run(connection: Client, job: Msg) -> str:
    if not job.data.isdigit():
        return "failed"
    for _ in range(int(job.data)):
        await asyncio.sleep(0.1)  # Stands for the work on a page.
        try:
            await connection.request(job.reply, b"+WPI", timeout=5)
        except nats.errors.NoRespondersError:
            return "stopped"
        except TimeoutError:
            pass
    return "done"


# Section: main
async def main() -> None:
    connection = await nats.connect(os.getenv("NATS_URL", "nats://localhost:4222").split(","),
                                    user=os.getenv("NATS_USER"), password=os.getenv("NATS_PASSWORD"),
                                    max_reconnect_attempts=-1)
    match sys.argv[1:]:
        case ["submit", tenant, job, pages]:
            print(await submit(connection.jetstream(), tenant, job, pages))
        case ["work"]:
            await work(connection)
        case _:
            sys.exit("usage: submit TENANT ID PAGES | work")
    await connection.close()


asyncio.run(main())
