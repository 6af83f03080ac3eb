"""Clients that write all the time, and later read each write that was acknowledged."""

import binascii
import sys
import threading
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "support"))

import cairn_harness  # noqa: E402
from cairn_harness import ReplyError  # noqa: E402

PORT = 6379
WRITERS = 3
KEYS_PER_CHECK = 500


def connect(host, password, tls, port=PORT):
    connection = cairn_harness.Client(port, host=host, timeout_s=8, connect_timeout_s=1, tls=tls, decodes=True)
    if password:
        connection.run("AUTH", password)
    return connection


def reply_or_error(connection):
    try:
        return connection.read_value()
    except ReplyError as error:
        return error


class Client:
    """Begins at the Service, and follows MOVED."""

    def __init__(self, service, password, tls):
        self.service, self.password, self.tls = service, password, tls
        self.connections, self.owners = {}, {}

    def run_on(self, host, commands):
        connection = self.connections.pop(host, None) or connect(host, self.password, self.tls)
        connection.send(commands)
        replies = [reply_or_error(connection) for _ in commands]
        self.connections[host] = connection
        return replies

    def owner(self, key):
        return self.owners.get(binascii.crc_hqx(key.encode(), 0) % 16384, self.service)

    def run(self, *words, key):
        """Repeats a command until it succeeds, for at most two minutes."""
        deadline = time.monotonic() + 120
        while time.monotonic() < deadline:
            try:
                [reply] = self.run_on(self.owner(key), [words])
            except (OSError, ReplyError) as error:
                reply = ReplyError(repr(error))
            if not isinstance(reply, ReplyError):
                return reply
            if str(reply).startswith("MOVED"):
                _, slot, address = str(reply).split()
                self.owners[int(slot)] = address.rpartition(":")[0]
            else:
                # The pod may have left the cluster.
                self.connections.clear()
                self.owners.clear()
                time.sleep(0.05)
        raise TimeoutError(f"{words}: {reply}")

    def read(self, keys):
        """Returns the value of each key. Sends many requests at once."""
        values, hosts = {}, {}
        for key in keys:
            hosts.setdefault(self.owner(key), []).append(key)
        for host, own_keys in hosts.items():
            for key, reply in zip(own_keys, self.run_on(host, [("GET", key) for key in own_keys]), strict=True):
                values[key] = self.run("GET", key, key=key) if isinstance(reply, ReplyError) else reply
        return values


class Load:
    """Each write has a key of its own, so that no later write can hide its loss."""

    def __init__(self, new_client):
        self.new_client, self.is_stopped = new_client, threading.Event()
        self.acknowledged, self.errors, self.longest_wait_s = [], [], 0.0
        self.threads = [threading.Thread(target=self.write, args=[number], daemon=True) for number in range(WRITERS)]
        for thread in self.threads:
            thread.start()

    def write(self, writer):
        client, count = self.new_client(), 0
        try:
            while not self.is_stopped.wait(0.005):
                count += 1
                key, began = f"load:{writer}:{count}", time.monotonic()
                assert client.run("SET", key, f"value of {key}", key=key) == "OK"
                self.acknowledged.append(key)
                self.longest_wait_s = max(self.longest_wait_s, time.monotonic() - began)
        except Exception as error:
            self.errors.append(repr(error))

    def lost_keys(self):
        keys, client, lost = list(self.acknowledged), self.new_client(), []
        for first in range(0, len(keys), KEYS_PER_CHECK):
            values = client.read(keys[first:first + KEYS_PER_CHECK])
            lost += [key for key, value in values.items() if value != f"value of {key}"]
        return lost

    def stop(self):
        self.is_stopped.set()
        for thread in self.threads:
            thread.join()
