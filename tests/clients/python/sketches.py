"""The functions of redis-py for filters, sketches and time series, in both protocols."""

import sys
import warnings

import redis


def copy_filter(commands, source, destination):
    cursor, chunk = commands.scandump(source, 0)
    while cursor:
        assert commands.loadchunk(destination, cursor, chunk) == b"OK"
        cursor, chunk = commands.scandump(source, cursor)


def check_bloom(bf, key):
    assert bf.create(key, 0.001, 100, expansion=4) and bf.create(key + "fixed", 0.001, 100, noScale=True)
    assert bf.add(key, "Zoë") == 1 and bf.madd(key, "Zoë", "a") == [0, 1]
    assert bf.insert(key + "new", ["a", "a"], capacity=50, error=0.01, expansion=3) == [1, 0]
    assert bf.exists(key, "a") == 1 and bf.card(key) == 2
    info = bf.info(key)
    assert (info.capacity, info.filterNum, info.insertedNum, info.expansionRate) == (100, 1, 2, 4) and info.size > 0
    assert bf.info(key + "fixed").expansionRate is None
    copy_filter(bf, key, key + "copy")
    assert bf.mexists(key + "copy", "Zoë", "b") == [1, 0]


def check_cuckoo(cf, key):
    assert cf.create(key, 128, expansion=2, bucket_size=4, max_iterations=30)
    assert cf.add(key, "a") == 1 and cf.addnx(key, "a") == 0
    assert cf.insert(key, ["a", "b"], nocreate=True) == [1, 1]
    assert cf.insertnx(key + "new", ["a", "a"], capacity=64) == [1, 0]
    assert cf.count(key, "a") == 2 and cf.delete(key, "b") == 1 and cf.exists(key, "b") == 0
    info = cf.info(key)
    assert (info.bucketNum, info.bucketSize, info.insertedNum, info.deletedNum, info.maxIteration) == (32, 4, 2, 1, 30)
    copy_filter(cf, key, key + "copy")
    assert cf.mexists(key + "copy", "a", "b") == [1, 0]


def check_count_min(cms, key):
    assert cms.initbydim(key, 200, 7) and cms.initbyprob(key + "sum", 0.01, 0.01)
    assert cms.incrby(key, ["a", "b"], [3, 1]) == [3, 1]
    assert cms.merge(key + "sum", 1, [key], weights=[2]) and cms.query(key + "sum", "a", "c") == [6, 0]
    assert vars(cms.info(key + "sum")) == {"width": 200, "depth": 7, "count": 8}


def check_top_k(topk, key):
    assert topk.reserve(key, 2, 200, 5, 0.5)
    assert topk.add(key, "a", "a", "b") == [None] * 3 and topk.incrby(key, ["c"], [5]) == ["b"]
    assert topk.query(key, "a", "b") == [1, 0]
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
        assert topk.count(key, "c", "a") == [5, 2]
    assert topk.list(key) == ["c", "a"] and topk.list(key, withcount=True) == ["c", 5, "a", 2]
    info = topk.info(key)
    assert (info.k, info.width, info.depth, float(info.decay)) == (2, 200, 5, 0.5)


def check_t_digest(digest, key):
    assert digest.create(key, compression=200) and digest.add(key, [1.5, 2, 3, 4, 9.5]) == "OK"
    assert (digest.min(key), digest.max(key), digest.trimmed_mean(key, 0.2, 0.8)) == (1.5, 9.5, 3)
    assert digest.quantile(key, 0.5, 1) == [3, 9.5] and digest.cdf(key, 5) == [0.8]
    assert digest.rank(key, 0, 5) == [-1, 4] and digest.revrank(key, 0, 5) == [5, 1]
    assert digest.byrank(key, 0, 5) == [1.5, float("inf")] and digest.byrevrank(key, 0, 1) == [9.5, 4]
    assert digest.merge(key + "sum", 1, key, compression=50, override=True) == "OK"
    info = digest.info(key + "sum")
    assert (info.compression, info.merged_weight + info.unmerged_weight) == (50, 5)
    assert digest.reset(key) == "OK" and digest.rank(key, 1) == [-2]


def check_series(ts, key, run):
    sums = key + "sums"
    assert ts.create(key, retention_msecs=9000, duplicate_policy="last", ignore_max_time_diff=5, ignore_max_val_diff=1)
    assert ts.alter(key, labels={"run": run, "room": "hall"}) and ts.create(sums, labels={"sums": run})
    assert ts.createrule(key, sums, "sum", 1000, align_timestamp=0) and ts.get(key) is None
    assert ts.add(key, 1000, 1) == ts.add(key, 1000, 0.5, on_duplicate="sum") == ts.add(key, 1001, 2) == 1000
    assert ts.madd([(key, 1500, 2.5), (key, 2000, 5)]) == [1500, 2000]
    assert ts.incrby(key, 2, timestamp=2500) == 2500 and ts.decrby(key, 1, timestamp=4000) == 4000
    assert ts.get(sums) == (2000, 12) and ts.get(sums, latest=True) == (4000, 6)
    assert ts.range(key, "-", "+", filter_by_ts=[1000, 2500]) == [(1000, 1.5), (2500, 7)]
    assert ts.range(key, 0, 1999, aggregation_type=["min", "max"], bucket_size_msec=1000) == [(1000, 1.5, 2.5)]
    buckets = {"aggregation_type": "count", "bucket_size_msec": 1000, "align": 0, "bucket_timestamp": "~"}
    assert ts.revrange(key, "-", "+", count=3, empty=True, **buckets) == [(4500, 1), (3500, 0), (2500, 2)]
    assert ts.revrange(sums, "-", "+", latest=True, filter_by_min_value=5, filter_by_max_value=9) == [(4000, 6)]
    info = ts.info(key)
    assert (info.total_samples, info.first_timestamp, info.last_timestamp) == (5, 1000, 4000)
    assert (info.retention_msecs, info.duplicate_policy, info.labels) == (9000, "last", {"run": run, "room": "hall"})
    assert info.rules == ([[sums, 1000, "SUM", 0]] if protocol == 2 else {sums: [1000, "SUM", 0]})
    assert ts.info(sums).source_key == key


def check_labels(ts, keys, run):
    """Checks the queries for all series of `check_series`. In a cluster, each shard has some of these series."""
    filters, labels = [f"run={run}"], {"run": run, "room": "hall"}
    assert sorted(ts.queryindex(filters)) == keys
    assert ts.mget(filters, with_labels=True) == [{key: [labels, 4000, 6]} for key in keys]
    assert ts.mget([f"sums={run}"], latest=True) == [{key + "sums": [{}, 4000, 6]} for key in keys]
    assert ts.mrange("-", "+", filters, count=1, with_labels=True) == [{key: [labels, [(1000, 1.5)]]} for key in keys]
    found = ts.mrevrange(2500, "+", filters, select_labels=["room", "floor"])
    assert found == [{key: [{"room": "hall", "floor": None}, [(4000, 6), (2500, 7)]]} for key in keys]
    found = ts.mrange(0, 2999, filters, aggregation_type="avg", bucket_size_msec=1000, groupby="room", reduce="sum")
    assert found == [{"room=hall": [{}, [(1000, 20), (2000, 60)]]}]


port, mode = sys.argv[1:]
# With None, redis-py uses RESP3 and converts the replies to the results of RESP2.
for protocol in (2, None):
    connect = redis.RedisCluster if mode == "cluster" else redis.Redis
    client = connect(host="127.0.0.1", port=int(port), protocol=protocol, decode_responses=True)
    binary = connect(host="127.0.0.1", port=int(port), protocol=protocol)
    run = f"python{protocol}"
    keys = [f"{{{run}:{number}}}" for number in range(10)]
    for key in keys:
        check_bloom(binary.bf(), key + "bloom")
        check_cuckoo(binary.cf(), key + "cuckoo")
        check_count_min(client.cms(), key + "counts")
        check_top_k(client.topk(), key + "top")
        check_t_digest(client.tdigest(), key + "digest")
        check_series(client.ts(), key, run)
    # RedisCluster refuses these queries, because they have no key. Any node answers them for all shards.
    node = redis.Redis(host="127.0.0.1", port=int(port), protocol=protocol, decode_responses=True)
    check_labels(node.ts(), keys, run)
    for key in keys:
        assert client.ts().deleterule(key, key + "sums") and client.ts().delete(key, 0, 2000) == 3
