"""A Paho client with the options of Mosquitto's that the tests use.

`pub` publishes the lines of its input. `sub` prints each message on a line.
"""

import argparse
import sys

import paho.mqtt.client as mqtt
from paho.mqtt.enums import CallbackAPIVersion


def show(_client: mqtt.Client, _data: None, message: mqtt.MQTTMessage) -> None:
    print(message.payload.decode(), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("role", choices=["pub", "sub"])
    parser.add_argument("-p", dest="port", type=int, required=True)
    parser.add_argument("-i", dest="id", required=True)
    parser.add_argument("-t", dest="topic", required=True)
    parser.add_argument("-q", dest="qos", type=int, required=True)
    parser.add_argument("--transport", default="tcp")
    args = parser.parse_args()

    client = mqtt.Client(CallbackAPIVersion.VERSION2, args.id, False, transport=args.transport)
    client.reconnect_delay_set(1, 1)
    client.on_message = show
    client.connect("127.0.0.1", args.port)
    if args.role == "sub":
        client.subscribe(args.topic, args.qos)
        client.loop_forever()
    client.loop_start()
    for line in sys.stdin:
        client.publish(args.topic, line.rstrip("\n"), args.qos)


if __name__ == "__main__":
    main()
