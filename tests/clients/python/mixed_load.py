"""Changes keys of all types until standard input ends. The data has a limited size, which it reaches in a minute.

It has the arguments and the output of cluster_load.py, but does not check what it reads.
"""

import random
import sys

from load_threads import report_error, run, stopping
from redis.cluster import ClusterNode, RedisCluster

WORKERS = 4
KEYS_PER_TYPE = 1000
# Each call changes many items. So the servers have more work than this script.
CHANGES = {
    "hash": "call('hset', key, n, value) call('hdel', key, n + 1)",
    "set": "call('sadd', key, 'm' .. n) call('srem', key, 'm' .. n + 1)",
    "zset": "call('zincrby', key, 1, n) call('zremrangebyrank', key, 40, -1)",
    "list": "call('lpush', key, value) call('ltrim', key, 0, 30)",
    "stream": "call('xadd', key, 'maxlen', 30, '*', n, value)",
    "expiring": "call('set', key, value, 'px', 2000) call('get', key)",
}
LOOP = "local call, key = redis.call, KEYS[1] for i = 1, 30 do local n = (ARGV[1] + i * 7) % 60 "
LOOP += "local value = string.rep('x', n * 4) {} end"

options = {"socket_timeout": 2, "socket_connect_timeout": 2, "dynamic_startup_nodes": False}
client = RedisCluster(startup_nodes=[ClusterNode(*node.split(":")) for node in sys.argv[3:]], **options)


def work(_worker):
    while not stopping.wait(0.01):
        kind, change = random.choice(list(CHANGES.items()))
        try:
            client.eval(LOOP.format(change), 1, f"{kind}:{random.randrange(KEYS_PER_TYPE)}", random.randrange(60))
        except Exception as error:
            report_error(kind, error)
            continue
        yield


run(work, WORKERS, {})
