"""Publishes persistent messages with confirmations, and passes others through a second queue."""

import pika

from catalog import expect, payload


class Client:
    def __init__(self, address):
        self.connection = pika.BlockingConnection(pika.URLParameters(f"amqp://shop:catalog@{address}"))
        self.channel = self.connection.channel()
        self.channel.confirm_delivery()
        self.echo = self.channel.queue_declare("", exclusive=True).method.queue

    def request(self, n):
        self.channel.basic_publish("", "requests", payload(n), pika.BasicProperties(delivery_mode=2))
        self.channel.basic_publish("", self.echo, payload(n))
        expect(self.channel.basic_get(self.echo, auto_ack=True)[2].decode(), payload(n))

    def stored(self):
        return self.channel.queue_declare("requests", durable=True).method.message_count

    def close(self):
        self.connection.close()
