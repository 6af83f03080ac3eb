"""The cache of an application on Flask. ../../groups starts it.   flask_jobs.py worker|producer"""

import job
from flask import Flask
from flask_caching import Cache

cache = Cache(Flask(__name__), config={"CACHE_TYPE": "RedisCache", "CACHE_REDIS_URL": job.URL})
job.use_cache(cache, lambda names: cache.get_many(*names), lambda names: cache.delete_many(*names))
