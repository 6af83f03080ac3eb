"""The job and the producer for Celery and RQ. ../../groups explains them."""

import os
import select
import sys
import time
import traceback
from pathlib import Path

PORT = int(os.environ["JOBS_PORT"])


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
