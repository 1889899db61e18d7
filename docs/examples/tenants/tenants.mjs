// The publisher and the worker of docs/guides/tenants.md, in JavaScript. That guide includes the sections of this file.

/** @import { JetStreamClient, JsMsg } from "@nats-io/jetstream" */
/** @import { NatsConnection } from "@nats-io/transport-node" */
import { setTimeout as sleep } from "node:timers/promises";

import { JetStreamApiError, jetstream } from "@nats-io/jetstream";
import { RequestError, connect } from "@nats-io/transport-node";

// Section: submit
/** @param {JetStreamClient} js @param {string} tenant @param {string} id @param {string} pages */
async function submit(js, tenant, id, pages) {
  try {
    await js.publish(`jobs.${tenant}.${id}`, pages, { msgID: `${tenant}.${id}` });
  } catch (error) {
    if (error instanceof JetStreamApiError && error.code === 20013) return "too many jobs, try later";
    throw error;
  }
  return "accepted";
}

// Section: work
/** @param {NatsConnection} connection */
async function work(connection) {
  const consumer = await jetstream(connection).consumers.get("jobs", "workers");
  // After SIGTERM, it finishes its job and takes no other.
  const stopping = new AbortController();
  process.once("SIGTERM", () => stopping.abort());
  while (!stopping.signal.aborted) {
    try {
      const job = await consumer.next({ expires: 5000 });
      if (job) await answer(connection, job);
    } catch (error) {
      console.error(error);
      await sleep(1000);
    }
  }
  await connection.flush();
}

/** @param {NatsConnection} connection @param {JsMsg} job */
async function answer(connection, job) {
  const publisher = JSON.parse(job.headers?.get("Myelin-Publisher") || "{}");
  const outcome = await run(connection, job);
  console.log(`${job.subject} from ${publisher.user ?? "unknown"}: ${outcome}`);
  if (outcome === "done") job.ack();
  else job.nak();
}

/** @param {NatsConnection} connection @param {JsMsg} job */
async function run(connection, job) {
  const pages = Number(job.string());
  if (!Number.isInteger(pages)) return "failed";
  const { reply } = /** @type {JsMsg & {reply: string}} */ (job); // The type lacks the ack subject.
  for (let page = 0; page < pages; page++) {
    await sleep(100); // Stands for the work on a page.
    try {
      await connection.request(reply, "+WPI", { timeout: 5000 });
    } catch (error) {
      if (error instanceof RequestError && error.isNoResponders()) return "stopped";
    }
  }
  return "done";
}

// Section: main
const { NATS_URL = "nats://localhost:4222", NATS_USER: user, NATS_PASSWORD: pass } = process.env;
const connection = await connect({ servers: NATS_URL.split(","), user, pass, maxReconnectAttempts: -1 });
const [command, ...rest] = process.argv.slice(2);
if (command === "submit" && rest.length === 3) {
  console.log(await submit(jetstream(connection), rest[0], rest[1], rest[2]));
} else if (command === "work" && rest.length === 0) {
  await work(connection);
} else {
  throw new Error("usage: submit TENANT ID PAGES | work");
}
await connection.close();
