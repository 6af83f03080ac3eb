"""An application on Celery. ../../groups starts it.   celery_jobs.py worker|producer"""

import sys

import job
from celery import Celery

app = Celery(broker=job.URL, backend=job.URL)
app.conf.result_backend_always_retry = True
# If the connection fails, a worker drops its prefetched jobs. By default, they return to the queue after an hour.
app.conf.broker_transport_options = {"visibility_timeout": 10, "unacked_restore_throttle": 1}
work = app.task(job.work)

if sys.argv[1] == "worker":
    app.worker_main(["worker", "--concurrency", "2", "--loglevel", "info"])
else:
    job.produce(work.delay, lambda task: task.result)
