// A worker of an ordered consumer, on the official JavaScript client. Usage: node worker.js URL ORDERING_KEY
//
// It passes each message to the test on the subject "handle". The answer is ack, nak, leave (a NAK, then exit) or crash.

import { AckPolicy, jetstreamManager } from "@nats-io/jetstream";
import { connect, nanos } from "@nats-io/transport-node";

const [url, key]: string[] = process.argv.slice(2);
const connection = await connect({ servers: url, timeout: 60_000 });
const manager = await jetstreamManager(connection, { timeout: 60_000 });
const info = await manager.consumers.add("ORDERS", {
  durable_name: "workers",
  ack_policy: AckPolicy.Explicit,
  ack_wait: nanos(10_000),
  metadata: { "myelin.dev/ordering-key": key },
});
const active = info.config.metadata?.["_myelin.ordering_key"];
if (active !== key) {
  throw new Error(`the ordering key is ${active}, not ${key}`);
}
const consumer = await manager.jetstream().consumers.get("ORDERS", "workers");
let verdict: string = "ack";
while (verdict === "ack" || verdict === "nak") {
  const message = await consumer.next({ expires: 5_000 });
  if (message === null) {
    continue;
  }
  verdict = (await connection.request("handle", message.data, { timeout: 60_000 })).string();
  if (verdict === "ack") {
    message.ack();
  } else if (verdict !== "crash") {
    message.nak();
  }
}
await connection.flush();
await connection.close();
