"""Writes to a cluster with redis-py until standard input ends. ../cluster starts this script and explains its output.

    cluster_load.py PREFIX TAGS HOST:PORT...
"""
import json
import os
import sys
import threading
import time

from redis import Redis
from redis.cluster import ClusterNode, RedisCluster

WORKERS = 6

prefix, tags, *nodes = sys.argv[1:]
tags = tags.split(",")
options = {"decode_responses": True, "socket_timeout": 2, "socket_connect_timeout": 2}
if files := os.environ.get("LOAD_TLS_FILES"):
    options.update(ssl=True, ssl_ca_certs=f"{files}.crt", ssl_certfile=f"{files}.crt", ssl_keyfile=f"{files}.key",
                   username=os.environ["LOAD_USER"], password=os.environ["LOAD_PASSWORD"])
if "LOAD_WITHOUT_CLUSTER" in os.environ:
    client = Redis(*nodes[0].split(":"), **options)
else:
    # By default, redis-py forgets the hostnames, and cannot find nodes that have new addresses.
    client = RedisCluster(startup_nodes=[ClusterNode(*node.split(":")) for node in nodes], dynamic_startup_nodes=False,
                          **options)
acknowledged = {}
longest_pauses_s = [0] * WORKERS
stopping = threading.Event()


def work(worker):
    own_tags = tags[worker * len(tags) // WORKERS:(worker + 1) * len(tags) // WORKERS]
    index, failures, last_success = 0, 0, time.time()
    while not stopping.is_set():
        # A failed write may still arrive later. So the next writes go to new keys.
        key = f"{prefix}:{{{own_tags[index % len(own_tags)]}}}:{failures}"
        index += 1
        number = acknowledged.get(key, [0])[0]
        operation = "get"
        try:
            found = int(client.get(key) or 0)
            if found != number:
                operation = "compare"
                raise ValueError(f"{key} is {found}, not {number}")
            operation = "set"
            client.set(key, number + 1)
        except Exception as error:  # Every error is reported. The driver decides if it is expected.
            failures += 1
            line = json.dumps({"time": time.time(), "operation": operation, "text": f"{type(error).__name__}: {error}"})
            print(line + "\n", end="", flush=True)  # One write, so that lines of several threads do not mix.
            time.sleep(0.1)
            continue
        acknowledged[key] = [number + 1, time.time()]
        longest_pauses_s[worker] = max(longest_pauses_s[worker], time.time() - last_success)
        last_success = time.time()
        time.sleep(0.02)


workers = [threading.Thread(target=work, args=[worker]) for worker in range(WORKERS)]
for thread in workers:
    thread.start()
sys.stdin.read()
stopping.set()
for thread in workers:
    thread.join()
print(json.dumps({"acknowledged": acknowledged, "longest_pause_s": max(longest_pauses_s)}))
