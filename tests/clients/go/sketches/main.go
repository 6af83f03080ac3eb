// The functions of go-redis for filters, sketches and time series, in both protocols.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"
)

var (
	ctx      = context.Background()
	client   redis.UniversalClient
	protocol int
)

// expect returns a function that checks the result of a command by its printed form. A * stands for any text.
func expect(wanted string) func(any, error) {
	pattern := regexp.MustCompile("^" + strings.ReplaceAll(regexp.QuoteMeta(wanted), `\*`, ".*") + "$")
	return func(found any, err error) {
		if err != nil || !pattern.MatchString(fmt.Sprint(found)) {
			log.Panicf("RESP%d: expected %s, found %v, error %v", protocol, wanted, found, err)
		}
	}
}

func byProtocol(resp2, resp3 string) string {
	if protocol == 2 {
		return resp2
	}
	return resp3
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}

func checkBloom(key string) {
	expect("OK")(client.BFReserveExpansion(ctx, key, 0.001, 100, 4).Result())
	expect("OK")(client.BFReserve(ctx, key+"2", 0.001, 100).Result())
	expect("OK")(client.BFReserveNonScaling(ctx, key+"3", 0.001, 100).Result())
	expect("OK")(client.BFReserveWithArgs(ctx, key+"4", &redis.BFReserveOptions{Capacity: 50, Error: 0.01}).Result())
	expect("true")(client.BFAdd(ctx, key, "Zoë").Result())
	expect("[false true]")(client.BFMAdd(ctx, key, "Zoë", "a").Result())
	expect("[true false]")(client.BFInsert(ctx, key+"5", &redis.BFInsertOptions{Capacity: 50}, "a", "a").Result())
	expect("true")(client.BFExists(ctx, key, "a").Result())
	expect("2")(client.BFCard(ctx, key).Result())
	expect("{100 * 1 2 4}")(client.BFInfo(ctx, key).Result())
	expect("{100 0 0 0 0}")(client.BFInfoCapacity(ctx, key).Result())
	expect(fmt.Sprintf("{0 %d 0 0 0}", client.BFInfo(ctx, key).Val().Size))(client.BFInfoSize(ctx, key).Result())
	expect("{0 0 1 0 0}")(client.BFInfoFilters(ctx, key).Result())
	expect("{0 0 0 2 0}")(client.BFInfoItems(ctx, key).Result())
	expect("{0 0 0 0 4}")(client.BFInfoExpansion(ctx, key).Result())
	expect("{50 0 0 0 0}")(client.BFInfoArg(ctx, key+"5", "CAPACITY").Result())
	for chunk := must(client.BFScanDump(ctx, key, 0).Result()); chunk.Iter != 0; {
		expect("OK")(client.BFLoadChunk(ctx, key+"copy", chunk.Iter, chunk.Data).Result())
		chunk = must(client.BFScanDump(ctx, key, chunk.Iter).Result())
	}
	expect("[true false]")(client.BFMExists(ctx, key+"copy", "Zoë", "b").Result())
}

func checkCuckoo(key string) {
	options := &redis.CFReserveOptions{Capacity: 128, BucketSize: 4, MaxIterations: 30, Expansion: 2}
	expect("OK")(client.CFReserveWithArgs(ctx, key, options).Result())
	expect("OK")(client.CFReserve(ctx, key+"2", 128).Result())
	expect("OK")(client.CFReserveExpansion(ctx, key+"3", 128, 2).Result())
	expect("OK")(client.CFReserveBucketSize(ctx, key+"4", 128, 4).Result())
	expect("OK")(client.CFReserveMaxIterations(ctx, key+"5", 128, 30).Result())
	expect("true")(client.CFAdd(ctx, key, "a").Result())
	expect("false")(client.CFAddNX(ctx, key, "a").Result())
	expect("[true true]")(client.CFInsert(ctx, key, &redis.CFInsertOptions{NoCreate: true}, "a", "b").Result())
	expect("[1 0]")(client.CFInsertNX(ctx, key+"6", &redis.CFInsertOptions{Capacity: 64}, "a", "a").Result())
	expect("2")(client.CFCount(ctx, key, "a").Result())
	expect("true")(client.CFDel(ctx, key, "b").Result())
	expect("false")(client.CFExists(ctx, key, "b").Result())
	expect("{* 32 1 2 1 4 2 30}")(client.CFInfo(ctx, key).Result())
	expect("OK")(client.CFCompact(ctx, key).Result())
	for chunk := must(client.CFScanDump(ctx, key, 0).Result()); chunk.Iter != 0; {
		expect("OK")(client.CFLoadChunk(ctx, key+"copy", chunk.Iter, chunk.Data).Result())
		chunk = must(client.CFScanDump(ctx, key, chunk.Iter).Result())
	}
	expect("[true false]")(client.CFMExists(ctx, key+"copy", "a", "b").Result())
}

func checkCountMin(key string) {
	expect("OK")(client.CMSInitByDim(ctx, key, 200, 7).Result())
	expect("OK")(client.CMSInitByProb(ctx, key+"sum", 0.01, 0.01).Result())
	expect("[3 1]")(client.CMSIncrBy(ctx, key, "a", 3, "b", 1).Result())
	expect("OK")(client.CMSMerge(ctx, key+"sum", key).Result())
	expect("{200 7 4 0}")(client.CMSInfo(ctx, key+"sum").Result())
	expect("OK")(client.CMSMergeWithWeight(ctx, key+"sum", map[string]int64{key: 2}).Result())
	expect("[6 0]")(client.CMSQuery(ctx, key+"sum", "a", "c").Result())
}

func checkTopK(key string) {
	expect("OK")(client.TopKReserveWithOptions(ctx, key, 2, 200, 5, 0.5).Result())
	expect("OK")(client.TopKReserve(ctx, key+"2", 2).Result())
	expect("[  ]")(client.TopKAdd(ctx, key, "a", "a", "b").Result())
	expect("[b]")(client.TopKIncrBy(ctx, key, "c", 5).Result())
	expect("[true false]")(client.TopKQuery(ctx, key, "a", "b").Result())
	expect("[5 2]")(client.TopKCount(ctx, key, "c", "a").Result())
	expect("[c a]")(client.TopKList(ctx, key).Result())
	expect("map[a:2 c:5]")(client.TopKListWithCount(ctx, key).Result())
	expect("{2 200 5 0.5}")(client.TopKInfo(ctx, key).Result())
}

func checkTDigest(key string) {
	expect("OK")(client.TDigestCreateWithCompression(ctx, key, 200).Result())
	expect("OK")(client.TDigestCreate(ctx, key+"sum").Result())
	expect("OK")(client.TDigestAdd(ctx, key, 1.5, 2, 3, 4, 9.5).Result())
	expect("{200 1210 0 5 0 5 5 0 *}")(client.TDigestInfo(ctx, key).Result())
	expect("1.5")(client.TDigestMin(ctx, key).Result())
	expect("3")(client.TDigestTrimmedMean(ctx, key, 0.2, 0.8).Result())
	expect("[3 9.5]")(client.TDigestQuantile(ctx, key, 0.5, 1).Result())
	expect("[0.8]")(client.TDigestCDF(ctx, key, 5).Result())
	expect("[-1 4]")(client.TDigestRank(ctx, key, 0, 5).Result())
	expect("[5 1]")(client.TDigestRevRank(ctx, key, 0, 5).Result())
	expect("[1.5 +Inf]")(client.TDigestByRank(ctx, key, 0, 5).Result())
	expect("[9.5 -Inf]")(client.TDigestByRevRank(ctx, key, 0, 5).Result())
	options := &redis.TDigestMergeOptions{Compression: 50, Override: true}
	expect("OK")(client.TDigestMerge(ctx, key+"sum", options, key).Result())
	expect("9.5")(client.TDigestMax(ctx, key+"sum").Result())
	expect("OK")(client.TDigestReset(ctx, key).Result())
	expect("NaN")(client.TDigestMax(ctx, key).Result())
}

func checkSeries(key, run string) {
	sums, peaks := key+"sums", key+"peaks"
	expect("OK")(client.TSCreateWithArgs(ctx, key, &redis.TSOptions{Retention: 9000, DuplicatePolicy: "SUM"}).Result())
	expect("OK")(client.TSAlter(ctx, key, &redis.TSAlterOptions{Labels: map[string]string{"run": run}}).Result())
	expect("OK")(client.TSCreateWithArgs(ctx, sums, &redis.TSOptions{Labels: map[string]string{"sums": run}}).Result())
	expect("OK")(client.TSCreate(ctx, peaks).Result())
	expect("OK")(client.TSCreateRule(ctx, key, sums, redis.Sum, 1000).Result())
	aligned := &redis.TSCreateRuleOptions{AlignTimestamp: 500}
	expect("OK")(client.TSCreateRuleWithArgs(ctx, key, peaks, redis.Max, 1000, aligned).Result())
	expect("1000")(client.TSAdd(ctx, key, 1000, 1).Result())
	expect("1000")(client.TSAddWithArgs(ctx, key, 1000, 0.5, &redis.TSOptions{Retention: 9000}).Result())
	expect("[1500 2000]")(client.TSMAdd(ctx, [][]any{{key, 1500, 2.5}, {key, 2000, 5}}).Result())
	expect("2500")(client.TSIncrByWithArgs(ctx, key, 2, &redis.TSIncrDecrOptions{Timestamp: 2500}).Result())
	expect("4000")(client.TSDecrByWithArgs(ctx, key, 1, &redis.TSIncrDecrOptions{Timestamp: 4000}).Result())
	must(client.TSIncrBy(ctx, key+"now", 3).Result())
	now := must(client.TSDecrBy(ctx, key+"now", 1).Result())
	expect(fmt.Sprintf("{%d 2}", now))(client.TSGet(ctx, key+"now").Result())
	expect("{4000 6}")(client.TSGetWithArgs(ctx, sums, &redis.TSGetOptions{Latest: true}).Result())
	expect("[{500 1.5} {1500 5} {2500 7}]")(client.TSRange(ctx, peaks, 0, 9000).Result())
	expect("[{2000 12} {1000 4}]")(client.TSRevRange(ctx, sums, 0, 9000).Result())
	extremes := &redis.TSRangeOptions{Aggregators: []redis.Aggregator{redis.Min, redis.Max}, BucketDuration: 1000}
	expect("[{1000 [1.5 2.5]}]")(client.TSRangeWithArgs(ctx, key, 0, 1999, extremes).Result())
	counts := &redis.TSRevRangeOptions{Count: 2, Aggregator: redis.Count, BucketDuration: 1000, Empty: true}
	expect("[{4000 1} {3000 0}]")(client.TSRevRangeWithArgs(ctx, key, 0, 9000, counts).Result())
	expect("OK")(client.TSDeleteRule(ctx, key, peaks).Result())
	expect("2")(client.TSDel(ctx, peaks, 0, 2000).Result())
	rules := byProtocol("[["+sums+" 1000 SUM 0]]", "map["+sums+":[1000 SUM 0]]")
	info := client.TSInfo(ctx, key)
	expect("map[* retentionTime:9000 rules:" + rules + " sourceKey:redis: nil totalSamples:5]")(info.Result())
	debug := client.TSInfoWithArgs(ctx, sums, &redis.TSInfoOptions{Debug: true})
	expect("map[Chunks:[*endTimestamp" + byProtocol(" ", ":") + "2000 *] * keySelfName:" + sums + " *]")(debug.Result())
}

// checkLabels checks the queries for all series of checkSeries. In a cluster, each shard has some of these series.
func checkLabels(keys []string, run string) {
	filter := []string{"run=" + run}
	each := func(suffix, resp2, resp3 string) func(any, error) {
		entry := suffix + ":" + byProtocol(resp2, resp3)
		return expect("map[" + strings.Join(keys, entry+" ") + entry + "]")
	}
	found, err := client.TSQueryIndex(ctx, filter).Result()
	expect(fmt.Sprint(keys))(slices.Sorted(slices.Values(found)), err)
	each("", "[[] [4000 6]]", "[map[] [4000 6]]")(client.TSMGet(ctx, filter).Result())
	latest := client.TSMGetWithArgs(ctx, []string{"sums=" + run}, &redis.TSMGetOptions{Latest: true, WithLabels: true})
	each("sums", "[[[sums "+run+"]] [4000 6]]", "[map[sums:"+run+"] [4000 6]]")(latest.Result())
	samples := " [[1000 1.5] [1500 2.5]]]"
	each("", "[[]"+samples, "[map[] map[aggregators:[]]"+samples)(client.TSMRange(ctx, 0, 1500, filter).Result())
	samples = " [[2500 7] [2000 5]]]"
	each("", "[[]"+samples, "[map[] map[aggregators:[]]"+samples)(client.TSMRevRange(ctx, 2000, 2500, filter).Result())
	peak := &redis.TSMRevRangeOptions{SelectedLabels: []any{"floor"}, Aggregator: redis.Max, BucketDuration: 9000}
	peaks := client.TSMRevRangeWithArgs(ctx, 0, 9000, filter, peak)
	each("", "[[[floor <nil>]] [[0 7]]]", "[map[floor:<nil>] map[aggregators:[max]] [[0 7]]]")(peaks.Result())
	group := &redis.TSMRangeOptions{WithLabels: true, GroupByLabel: "run", Reducer: "sum"}
	labels := byProtocol("[[run "+run+"] [__reducer__ sum] [__source__ *]]",
		"map[run:"+run+"] map[reducers:[sum]] map[sources:*]")
	totals := client.TSMRangeWithArgs(ctx, 0, 1500, filter, group)
	expect("map[run=" + run + ":[" + labels + " [[1000 15] [1500 25]]]]")(totals.Result())
}

func main() {
	for _, protocol = range []int{2, 3} {
		client = redis.NewUniversalClient(&redis.UniversalOptions{
			Addrs: []string{"127.0.0.1:" + os.Args[1]}, IsClusterMode: os.Args[2] == "cluster", Protocol: protocol,
		})
		run, keys := fmt.Sprint("go", protocol), []string{}
		for number := range 10 {
			key := fmt.Sprintf("{%s:%d}", run, number)
			keys = append(keys, key)
			checkBloom(key + "bloom")
			checkCuckoo(key + "cuckoo")
			checkCountMin(key + "counts")
			checkTopK(key + "top")
			checkTDigest(key + "digest")
			checkSeries(key, run)
		}
		checkLabels(keys, run)
	}
}
