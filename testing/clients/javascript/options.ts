// Sets one metadata key of the stream S or of its consumer, with the official JavaScript client.
//
// Usage: node options.js URL CONSUMER KEY VALUE. An empty CONSUMER stands for the stream. An empty VALUE removes the option.

import { AckPolicy, jetstreamManager } from "@nats-io/jetstream";
import { connect } from "@nats-io/transport-node";

const [url, name, key, value]: string[] = process.argv.slice(2);
const connection = await connect({ servers: url, timeout: 60_000 });
const manager = await jetstreamManager(connection, { timeout: 60_000 });
const metadata: Record<string, string> = { [key]: value };
if (name === "") {
  await manager.streams.update("S", { metadata });
} else if ((await manager.consumers.list("S").next()).some((consumer) => consumer.name === name)) {
  await manager.consumers.update("S", name, { metadata });
} else {
  await manager.consumers.add("S", { durable_name: name, ack_policy: AckPolicy.Explicit, metadata });
}
await connection.close();
