"""A notebook on RedisVL, with a semantic cache for its answers."""

import warnings

from redis import Redis, RedisCluster
from redisvl.extensions.cache.llm import SemanticCache
from redisvl.index import SearchIndex
from redisvl.query import AggregateHybridQuery, CountQuery, HybridQuery, VectorQuery, VectorRangeQuery
from redisvl.query.filter import Num, Tag
from redisvl.redis.utils import array_to_buffer
from redisvl.utils.vectorize import CustomVectorizer
from words import DIMENSION, IS_CLUSTER, NOTES, URL, embed

warnings.filterwarnings("ignore", ".*experimental")
# RedisVL can read FT.INFO of a cluster only in RESP2.
client = RedisCluster.from_url(URL, protocol=2) if IS_CLUSTER else Redis.from_url(URL)


def years(index, query):
    return [int(row["year"]) for row in index.query(query)]


for storage, algorithm in (("hash", "hnsw"), ("json", "flat")):
    attributes = {"dims": DIMENSION, "distance_metric": "cosine", "algorithm": algorithm, "datatype": "float32"}
    fields = [{"name": name, "type": kind} for name, kind in (("text", "text"), ("topic", "tag"), ("year", "numeric"))]
    schema = {
        "index": {"name": storage, "prefix": storage, "storage_type": storage},
        "fields": [*fields, {"name": "vector", "type": "vector", "attrs": attributes}],
    }
    index = SearchIndex.from_dict(schema, redis_client=client)
    index.create(overwrite=True)
    pack = (lambda vector: array_to_buffer(vector, "float32")) if storage == "hash" else list
    index.load(
        [{"text": text, "topic": topic, "year": year, "vector": pack(embed(text))} for text, topic, year in NOTES]
    )
    index = SearchIndex.from_existing(storage, redis_client=client)
    assert index.schema.fields["vector"].attrs.dims == DIMENSION

    sleepy, options = embed("the cat sleeps"), {"return_fields": ["year"]}
    assert years(index, VectorQuery(sleepy, "vector", num_results=2, **options)) == [2021, 2025]
    recent_pets = (Tag("topic") == "pets") & (Num("year") > 2022)
    assert years(index, VectorQuery(sleepy, "vector", filter_expression=recent_pets, **options)) == [2024]
    assert years(index, VectorRangeQuery(sleepy, "vector", distance_threshold=0.3, **options)) == [2021]
    assert index.query(CountQuery(Tag("topic") == "food")) == 2
    # The cluster client of redis-py does not know FT.HYBRID.
    for kind in (AggregateHybridQuery,) if IS_CLUSTER else (AggregateHybridQuery, HybridQuery):
        assert years(index, kind("sofa", "text", sleepy, "vector", stopwords=None, **options))[0] == 2021
    index.delete(drop=True)

cache = SemanticCache(
    "answers", distance_threshold=0.2, ttl=600, vectorizer=CustomVectorizer(embed), redis_client=client
)
cache.store("what is the capital of France", "Paris", metadata={"source": "atlas"})
assert [hit["response"] for hit in cache.check("tell what is the capital of France")] == ["Paris"]
assert cache.check("how tall are giraffes") == []
cache.clear()
assert cache.check("what is the capital of France") == []
