// The page of the browser test in testing/blackbox/tests/websocket/browser.rs. It reports what it sees on `page.*`.

import { Kvm } from "@nats-io/kv";
import { wsconnect } from "@nats-io/nats-core";

const servers: string = new URLSearchParams(location.search).get("server") ?? "";
const connection = await wsconnect({ servers, name: "page", reconnect: false });

connection.subscribe("echo", {
  callback: (error, message): void => {
    if (error) {
      throw error;
    }
    message.respond(message.data);
  },
});

const bucket = await new Kvm(connection).create("settings");
await bucket.put("colour", "red");
for await (const entry of await bucket.watch()) {
  connection.publish("page.watched", `${entry.revision} ${entry.operation} ${entry.key}=${entry.string()}`);
}
