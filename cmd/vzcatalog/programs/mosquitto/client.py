"""Publishes retained messages exactly once, and receives them as a subscriber."""

import queue

import paho.mqtt.client as mqtt

from catalog import TIMEOUT, expect


class Client:
    def __init__(self, address):
        self.messages = queue.Queue()
        self.mqtt = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, reconnect_on_failure=False)
        self.mqtt.connect_timeout = TIMEOUT
        self.mqtt.on_message = lambda client, data, message: self.messages.put(message.payload.decode())
        self.mqtt.connect(address)
        self.mqtt.loop_start()
        # The broker sends a retained message before the marker, if it has one.
        self.mqtt.subscribe("last", qos=2)
        self.mqtt.publish("last", "marker", qos=2)
        self.last = 0
        while (message := self.messages.get(timeout=TIMEOUT)) != "marker":
            self.last = int(message)

    def request(self, n):
        self.mqtt.publish("last", n, qos=2, retain=True)
        self.last = int(self.messages.get(timeout=TIMEOUT))
        expect(self.last, n)

    def stored(self):
        return self.last
