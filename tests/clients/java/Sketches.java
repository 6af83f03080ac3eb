import java.util.*;
import java.util.function.Function;
import java.util.stream.IntStream;
import redis.clients.jedis.*;
import redis.clients.jedis.bloom.*;
import redis.clients.jedis.timeseries.*;

/** The functions of Jedis for filters, sketches and time series, in both protocols. */
public class Sketches {
    static UnifiedJedis client;

    /** Checks results by their printed forms, with a space between them. */
    static void expect(String wanted, Object... results) {
        String found = String.join(" ", Arrays.stream(results).map(String::valueOf).toList());
        if (!wanted.equals(found)) {
            throw new AssertionError("expected " + wanted + ", found " + found);
        }
    }

    static <T> void expectEach(List<String> keys, String wanted, Map<String, T> found, Function<T, Object> part) {
        expect(keys.toString(), new TreeSet<>(found.keySet()));
        found.values().forEach(value -> expect(wanted, part.apply(value)));
    }

    static Object[] fields(Map<String, Object> info, String... names) {
        return Arrays.stream(names).map(info::get).toArray();
    }

    static void checkBloom(String key) {
        expect("OK", client.bfReserve(key, 0.001, 100, new BFReserveParams().expansion(4)));
        expect("true [false, true]", client.bfAdd(key, "a"), client.bfMAdd(key, "a", "b"));
        expect("[true, false]", client.bfInsert(key + "new", new BFInsertParams().capacity(50).nonScaling(), "a", "a"));
        expect("true 2", client.bfExists(key, "a"), client.bfCard(key));
        expect("100 2 4", fields(client.bfInfo(key), "Capacity", "Number of items inserted", "Expansion rate"));
        for (var chunk = client.bfScanDump(key, 0); chunk.getKey() != 0; ) {
            expect("OK", client.bfLoadChunk(key + "copy", chunk.getKey(), chunk.getValue()));
            chunk = client.bfScanDump(key, chunk.getKey());
        }
        expect("[true, false]", client.bfMExists(key + "copy", "a", "c"));
    }

    static void checkCuckoo(String key) {
        expect("OK", client.cfReserve(key, 128, new CFReserveParams().bucketSize(4).maxIterations(30).expansion(2)));
        expect("true false", client.cfAdd(key, "a"), client.cfAddNx(key, "a"));
        expect("[true, true]", client.cfInsert(key, new CFInsertParams().noCreate(), "a", "b"));
        expect("[true, false]", client.cfInsertNx(key + "new", new CFInsertParams().capacity(64), "a", "a"));
        expect("2 true false", client.cfCount(key, "a"), client.cfDel(key, "b"), client.cfExists(key, "b"));
        expect("32 1 30", fields(client.cfInfo(key), "Number of buckets", "Number of items deleted", "Max iterations"));
        for (var chunk = client.cfScanDump(key, 0); chunk.getKey() != 0; ) {
            expect("OK", client.cfLoadChunk(key + "copy", chunk.getKey(), chunk.getValue()));
            chunk = client.cfScanDump(key, chunk.getKey());
        }
        expect("[true, false]", client.cfMExists(key + "copy", "a", "b"));
    }

    static void checkCountMin(String key) {
        String sum = key + "sum";
        expect("OK OK", client.cmsInitByDim(key, 200, 7), client.cmsInitByProb(sum, 0.01, 0.01));
        expect("3 [1]", client.cmsIncrBy(key, "a", 3), client.cmsIncrBy(key, Map.of("b", 1L)));
        expect("OK [3, 0]", client.cmsMerge(sum, key), client.cmsQuery(sum, "a", "c"));
        expect("OK", client.cmsMerge(sum, Map.of(key, 2L)));
        expect("200 7 8", fields(client.cmsInfo(sum), "width", "depth", "count"));
    }

    static void checkTopK(String key) {
        expect("OK", client.topkReserve(key, 2, 200, 5, 0.5));
        expect("[null, null, null] b", client.topkAdd(key, "a", "a", "b"), client.topkIncrBy(key, "c", 5));
        expect("[true, false]", client.topkQuery(key, "a", "b"));
        expect("[c, a] {c=5, a=2}", client.topkList(key), client.topkListWithCount(key));
        expect("2 200 5 0.5", fields(client.topkInfo(key), "k", "width", "depth", "decay"));
    }

    static void checkTDigest(String key) {
        expect("OK OK", client.tdigestCreate(key, 200), client.tdigestAdd(key, 1.5, 2, 3, 4, 9.5));
        expect("1.5 9.5 3.0", client.tdigestMin(key), client.tdigestMax(key), client.tdigestTrimmedMean(key, 0.2, 0.8));
        expect("[3.0, 9.5] [0.8]", client.tdigestQuantile(key, 0.5, 1), client.tdigestCDF(key, 5));
        expect("[-1, 4] [5, 1]", client.tdigestRank(key, 0, 5), client.tdigestRevRank(key, 0, 5));
        expect("[1.5, Infinity] [9.5, -Infinity]", client.tdigestByRank(key, 0, 5), client.tdigestByRevRank(key, 0, 5));
        expect("OK", client.tdigestMerge(new TDigestMergeParams().compression(50).override(), key + "sum", key));
        expect("50 5", fields(client.tdigestInfo(key + "sum"), "Compression", "Observations"));
        expect("OK NaN", client.tdigestReset(key), client.tdigestMin(key));
    }

    @SuppressWarnings("unchecked") // The arguments of tsMAdd form a generic array.
    static void checkSeries(String key, String run) {
        String sums = key + "sums";
        expect("OK", client.tsCreate(key, new TSCreateParams().retention(9000).duplicatePolicy(DuplicatePolicy.LAST)));
        expect("OK", client.tsAlter(key, new TSAlterParams().label("run", run)));
        expect("OK", client.tsCreate(sums, new TSCreateParams().label("sums", run)));
        expect("OK null", client.tsCreateRule(key, sums, AggregationType.SUM, 1000, 0), client.tsGet(key));
        expect("1000", client.tsAdd(key, 1000, 1));
        expect("1000", client.tsAdd(key, 1000, 0.5, new TSAddParams().onDuplicate(DuplicatePolicy.SUM)));
        expect("[1500, 2000]",
                client.tsMAdd(Map.entry(key, new TSElement(1500, 2.5)), Map.entry(key, new TSElement(2000, 5))));
        expect("2500 4000", client.tsIncrBy(key, 2, 2500), client.tsDecrBy(key, 1, 4000));
        expect("(2000:12.0) (4000:6.0)", client.tsGet(sums), client.tsGet(sums, new TSGetParams().latest()));
        expect("[(1000:1.5), (1500:2.5)]", client.tsRange(key, 0, 1999));
        expect("[(4000:6.0)]", client.tsRange(sums, new TSRangeParams().latest().filterByValues(5, 9)));
        AggregationType[] extremes = {AggregationType.MIN, AggregationType.MAX};
        expect("[1.5, 2.5]", client.tsRange(key, new TSRangeParams().aggregation(extremes, 1000)).get(0).getValues());
        var counts = new TSRangeParams().count(2).align(0).aggregation(AggregationType.COUNT, 1000);
        expect("[(4500:1.0), (3500:0.0)]", client.tsRevRange(key, counts.bucketTimestampMid().empty()));
        TSInfo info = client.tsInfo(key), debug = client.tsInfoDebug(sums);
        expect("5 9000 LAST", fields(info.getProperties(), "totalSamples", "retentionTime", "duplicatePolicy"));
        expect(run, info.getLabel("run"));
        expect("SUM 1000", info.getRule(sums).getAggregator(), info.getRule(sums).getBucketDuration());
        expect(key, debug.getProperty("sourceKey"));
        expect("1000 2000 2", fields(debug.getChunks().get(0), "startTimestamp", "endTimestamp", "samples"));
    }

    /** Checks the queries for all series of `checkSeries`. In a cluster, each shard has some of these series. */
    static void checkLabels(List<String> keys, String run) {
        String filter = "run=" + run;
        expect(keys.toString(), client.tsQueryIndex(filter).stream().sorted().toList());
        var latest = client.tsMGet(new TSMGetParams().latest().withLabels(), "sums=" + run);
        expectEach(keys.stream().map(key -> key + "sums").toList(), "[{sums=" + run + "}, (4000:6.0)]", latest,
                series -> List.of(series.getLabels(), series.getElement()));
        expectEach(keys, "[(1000:1.5), (1500:2.5)]", client.tsMRange(0, 1999, filter), TSMRangeElements::getElements);
        var newest = client.tsMRevRange(new TSMRangeParams().selectedLabels("run").count(1).filter(filter));
        expectEach(keys, "[{" + filter + "}, [(4000:6.0)]]", newest,
                series -> List.of(series.getLabels(), series.getElements()));
        var means = new TSMRangeParams(0, 2999).withLabels().aggregation(AggregationType.AVG, 1000).filter(filter);
        var groups = client.tsMRange(means.groupBy("run", "sum"));
        expectEach(List.of(filter), "[" + run + ", [(1000:20.0), (2000:60.0)]]", groups,
                group -> List.of(group.getLabels().get("run"), group.getElements()));
    }

    public static void main(String[] arguments) {
        HostAndPort address = new HostAndPort("127.0.0.1", Integer.parseInt(arguments[0]));
        for (RedisProtocol protocol : List.of(RedisProtocol.RESP2, RedisProtocol.RESP3)) {
            var config = DefaultJedisClientConfig.builder().protocol(protocol).build();
            client = arguments[1].equals("cluster")
                    ? RedisClusterClient.builder().nodes(Set.of(address)).clientConfig(config).build()
                    : RedisClient.builder().hostAndPort(address).clientConfig(config).build();
            String run = "java" + protocol;
            List<String> keys = IntStream.range(0, 10).mapToObj(number -> "{" + run + ":" + number + "}").toList();
            for (String key : keys) {
                checkBloom(key + "bloom");
                checkCuckoo(key + "cuckoo");
                checkCountMin(key + "counts");
                checkTopK(key + "top");
                checkTDigest(key + "digest");
                checkSeries(key, run);
            }
            checkLabels(keys, run);
            keys.forEach(key -> expect("OK 3", client.tsDeleteRule(key, key + "sums"), client.tsDel(key, 0, 2000)));
            client.close();
        }
    }
}
