"""Writes to a cluster with redis-py until standard input ends. ../cluster starts this script and explains its output.

    cluster_load.py PREFIX TAGS HOST:PORT...
"""
import os
import sys
import time

from load_threads import report_error, run, stopping
from redis import Redis, Sentinel
from redis.cluster import ClusterNode, RedisCluster

WORKERS = 6

prefix, tags, *nodes = sys.argv[1:]
tags = tags.split(",")
options = {"decode_responses": True, "socket_timeout": 2, "socket_connect_timeout": 2}
if files := os.environ.get("LOAD_TLS_FILES"):
    options.update(ssl=True, ssl_ca_certs=f"{files}.crt", ssl_certfile=f"{files}.crt", ssl_keyfile=f"{files}.key",
                   username=os.environ["LOAD_USER"], password=os.environ["LOAD_PASSWORD"])
if name := os.environ.get("LOAD_SENTINEL_NAME"):
    timeouts = {"socket_timeout": 1, "retry": None} if "LOAD_SENTINEL_TIMEOUTS" in os.environ else None
    client = Sentinel([node.split(":") for node in nodes], sentinel_kwargs=timeouts).master_for(name)
elif "LOAD_WITHOUT_CLUSTER" in os.environ:
    client = Redis(*nodes[0].split(":"), **options)
else:
    # By default, redis-py forgets the hostnames, and cannot find nodes that have new addresses.
    client = RedisCluster(startup_nodes=[ClusterNode(*node.split(":")) for node in nodes], dynamic_startup_nodes=False,
                          **options)
acknowledged = {}


def work(worker):
    own_tags = tags[worker * len(tags) // WORKERS:(worker + 1) * len(tags) // WORKERS]
    index, failures = 0, 0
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
        except Exception as error:
            failures += 1
            report_error(operation, error)
            continue
        acknowledged[key] = [number + 1, time.time()]
        yield
        time.sleep(0.02)


run(work, WORKERS, acknowledged)
