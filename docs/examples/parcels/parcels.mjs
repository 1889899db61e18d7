// The application of docs/guides/applications.md, in JavaScript. That guide includes the sections of this file.

/** @import { JetStreamClient, JsMsg } from "@nats-io/jetstream" */
/** @import { NatsConnection } from "@nats-io/transport-node" */
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";

import { AckPolicy, JetStreamApiError, jetstream } from "@nats-io/jetstream";
import { Kvm } from "@nats-io/kv";
import { connect, nanos } from "@nats-io/transport-node";

// Section: setup
const servers = (process.env.NATS_URL ?? "nats://localhost:4222").split(",");
const connection = await connect({ servers, maxReconnectAttempts: -1 });

/** @param {JetStreamClient} js */
async function setup(js) {
  const manager = await js.jetstreamManager();
  for (const name of ["parcels", "failed"]) {
    const stream = { name, subjects: [`${name}.>`], num_replicas: 3 };
    await manager.streams.add(stream).catch((error) => {
      if (error.code !== 10058) throw error; // The stream exists with other settings.
      return manager.streams.update(name, stream);
    });
  }
  await new Kvm(js).create("counters", { replicas: 3 });
  const consumer = {
    durable_name: "tracking",
    ack_policy: AckPolicy.Explicit,
    ack_wait: nanos(30_000),
    max_deliver: 3,
    metadata: {
      "myelin.dev/dead-letter-subject": "failed.tracking",
      "myelin.dev/ordering-key": "tokens:2",
    },
  };
  await manager.consumers.add("parcels", consumer).catch((error) => {
    if (error.code !== 10148) throw error; // The consumer exists with other settings.
    return manager.consumers.update("parcels", "tracking", consumer);
  });
}

// Section: publish
/** @param {JetStreamClient} js @param {string} parcel @param {string} event @param {string} place */
async function publish(js, parcel, event, place) {
  const giveUp = Date.now() + 60_000;
  for (;;) {
    try {
      return await js.publish(`parcels.${parcel}.${event}`, place, { msgID: `${parcel}-${event}` });
    } catch (error) {
      const isFinal = error instanceof JetStreamApiError && ![503, 429].includes(error.status);
      if (isFinal || Date.now() > giveUp) throw error;
    }
    await sleep(500);
  }
}

// Section: work
/** @param {AbortSignal} stopping @param {NatsConnection} connection */
async function work(stopping, connection) {
  const consumer = await jetstream(connection).consumers.get("parcels", "tracking");
  while (!stopping.aborted) {
    try {
      const message = await consumer.next({ expires: 2000 });
      if (message) await answer(message);
    } catch (error) {
      console.error(error); // The loop outlasts a leader change or a lost connection.
      await sleep(1000);
    }
  }
  await connection.flush(); // Sends the last ack.
}

/** @param {JsMsg} message */
async function answer(message) {
  if (message.data.length === 0) return message.term("no place");
  try {
    await track(message.subject, message.string());
  } catch {
    return message.nak(1000);
  }
  message.ack();
}

// Section: serve
/** @param {AbortSignal} stopping @param {NatsConnection} connection */
async function serve(stopping, connection) {
  connection.subscribe("postage", {
    queue: "clerks",
    callback: (error, request) => void (error ?? request.respond(`5 EUR to ${request.string()}`)),
  });
  await once(stopping, "abort");
  await connection.drain();
}

/** @param {NatsConnection} connection @param {string} place */
async function ask(connection, place) {
  return (await connection.request("postage", place, { timeout: 5000 })).string();
}

// Section: number
/** @param {JetStreamClient} js */
async function nextNumber(js) {
  const bucket = await new Kvm(js).open("counters");
  for (;;) {
    const entry = await bucket.get("parcel");
    const number = Number(entry?.string() ?? 0) + 1;
    try {
      // Revision 0 stands for a key that was never written.
      await bucket.put("parcel", String(number), { previousSeq: entry?.revision ?? 0 });
      return number;
    } catch (error) {
      if (!(error instanceof JetStreamApiError && [10071, 10164].includes(error.code))) throw error;
    }
  }
}

// Section: main
/** Stands for the real work. It fails for the place that OUTAGE names. @param {string} subject @param {string} place */
async function track(subject, place) {
  if (place === process.env.OUTAGE) throw new Error("the depot does not answer");
  console.log(subject, place);
}

function onSignal() {
  const stopping = new AbortController();
  for (const name of ["SIGINT", "SIGTERM"]) process.once(name, () => stopping.abort());
  return stopping.signal;
}

/** @param {string[]} words */
async function run([command, ...rest]) {
  const js = jetstream(connection);
  switch (`${command} ${rest.length}`) {
    case "setup 0":
      return setup(js).then(() => "ready");
    case "publish 3":
      return publish(js, rest[0], rest[1], rest[2]).then((ack) => `sequence ${ack.seq}, duplicate ${ack.duplicate}`);
    case "work 0":
      return work(onSignal(), connection).then(() => "stopped");
    case "serve 0":
      return serve(onSignal(), connection).then(() => "stopped");
    case "ask 1":
      return ask(connection, rest[0]);
    case "number 0":
      return String(await nextNumber(js));
    default:
      throw new Error("usage: setup | publish PARCEL EVENT PLACE | work | serve | ask PLACE | number");
  }
}

console.log(await run(process.argv.slice(2)));
await connection.close();
