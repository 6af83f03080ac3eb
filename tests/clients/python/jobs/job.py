"""The job and the producer for the frameworks of Python. ../../groups explains them."""

import os
import select
import sys
import time
import traceback
from pathlib import Path

PORT = int(os.environ["JOBS_PORT"])
DB = int(os.environ["JOBS_DB"])
URL = f"redis://127.0.0.1:{PORT}/{DB}"


def work(number):
    while Path("hold").exists():
        time.sleep(0.05)
    with open("done", "a") as done:
        done.write(f"{number}\n")
    return number


def produce(add, result_of):
    jobs = []
    while not select.select([sys.stdin], [], [], 0.5)[0]:
        try:
            jobs.append(add(len(jobs)))
        except Exception:
            traceback.print_exc()
    print(len(jobs), flush=True)
    for number, job in enumerate(jobs):
        while result_of(job) != number:
            print(f"job {number} has no result", file=sys.stderr)
            time.sleep(1)


def use_cache(cache, get_many, delete_many):
    """Runs the role of this process with a cache that has the interface of Django and Flask. A job is three entries."""

    def names(number):
        return [f"{part}-{number}" for part in ("first", "second", "third")]

    def add(number):
        cache.set_many(dict.fromkeys(names(number), number), timeout=600)
        return number

    if sys.argv[1] == "producer":
        produce(add, lambda number: cache.get(f"result-{number}"))
        return
    number = 0
    while True:
        try:
            found = get_many(names(number))
            if found != [number] * 3:
                time.sleep(0.1)
                continue
            cache.set(f"result-{number}", work(number), timeout=600)
            number += 1
            delete_many(names(number - 1))
        except Exception:
            traceback.print_exc()
            time.sleep(0.1)
