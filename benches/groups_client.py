"""The client of groups.py. It adds one number after the other to a set, until a signal ends it.

    groups_client.py sentinel|plain PORT...

The first argument is the mode, and also the name of the set.
For each acknowledged write, the client prints the number and the time.
"""

import itertools
import sys
import time

from redis import Redis, RedisError, Sentinel
from redis.backoff import NoBackoff
from redis.retry import Retry

HOST = "127.0.0.1"
SOCKET_TIMEOUT_S = 0.25
PAUSE_S = 0.001


def main(mode: str, ports: list[int]) -> None:
    # Only the loop below retries, and each attempt has a new number. So a retry cannot hide a lost write.
    options = {
        "socket_timeout": SOCKET_TIMEOUT_S,
        "socket_connect_timeout": SOCKET_TIMEOUT_S,
        "retry": Retry(NoBackoff(), 0),
    }
    if mode == "sentinel":
        client = Sentinel([(HOST, port) for port in ports], sentinel_kwargs=options, **options).master_for("mymaster")
    else:
        client = Redis(HOST, ports[0], **options)
    for number in itertools.count():
        try:
            client.sadd(mode, number)
            print(number, time.monotonic(), flush=True)
        except RedisError as error:
            print(time.monotonic(), repr(error), file=sys.stderr)
        time.sleep(PAUSE_S)


if __name__ == "__main__":
    main(sys.argv[1], [int(port) for port in sys.argv[2:]])
