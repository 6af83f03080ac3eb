"""An application on RQ. ../../groups starts it.   rq_jobs.py worker|producer"""

import sys

import job
from redis import Redis
from rq import Queue, Worker

queue = Queue(connection=Redis("127.0.0.1", job.PORT, job.DB))

if sys.argv[1] == "worker":
    Worker([queue]).work()
else:
    job.produce(lambda number: queue.enqueue(job.work, number), lambda added: added.return_value(refresh=True))
