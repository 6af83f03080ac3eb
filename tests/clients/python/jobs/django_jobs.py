"""The cache of an application on Django. ../../groups starts it.   django_jobs.py worker|producer"""

import job
from django.conf import settings
from django.core.cache import cache

settings.configure(CACHES={"default": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": job.URL}})
job.use_cache(cache, lambda names: list(cache.get_many(names).values()), cache.delete_many)
