"""Runs the threads of a load, and prints the lines that ../cluster explains."""

import json
import sys
import threading
import time

stopping = threading.Event()


def report_error(operation, error):
    """Prints the error, and pauses. The driver decides if the error is expected."""
    line = json.dumps({"time": time.time(), "operation": operation, "text": f"{type(error).__name__}: {error}"})
    print(line + "\n", end="", flush=True)  # One write, so that lines of several threads do not mix.
    time.sleep(0.1)


def run(work, worker_count, acknowledged):
    """Runs `work(worker)` in threads until standard input ends. `work` yields after each success."""
    longest_pauses_s = [0] * worker_count

    def measure(worker):
        last_success = time.time()
        for _ in work(worker):
            longest_pauses_s[worker] = max(longest_pauses_s[worker], time.time() - last_success)
            last_success = time.time()

    threads = [threading.Thread(target=measure, args=[worker]) for worker in range(worker_count)]
    for thread in threads:
        thread.start()
    sys.stdin.read()
    stopping.set()
    for thread in threads:
        thread.join()
    print(json.dumps({"acknowledged": acknowledged, "longest_pause_s": max(longest_pauses_s)}))
