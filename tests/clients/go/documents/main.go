// The JSON functions of go-redis.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/redis/go-redis/v9"
)

// expect returns a function that checks the result of a command by its printed form.
func expect(wanted string) func(any, error) {
	return func(found any, err error) {
		if err != nil || fmt.Sprint(found) != wanted {
			log.Panicf("expected %s, found %v, error %v", wanted, found, err)
		}
	}
}

func main() {
	options := &redis.UniversalOptions{Addrs: []string{"127.0.0.1:" + os.Args[1]}, IsClusterMode: os.Args[2] == "cluster"}
	client, ctx := redis.NewUniversalClient(options), context.Background()
	for number := range 10 {
		key := fmt.Sprintf("{go%d}", number)
		expect("OK")(client.JSONSet(ctx, key, "$", `{"name":"Zoë","visits":1,"tags":["a"],"more":{"x":0.1}}`).Result())
		expect("[3]")(client.JSONNumIncrBy(ctx, key, "$.visits", 2).Result())
		expect("[3]")(client.JSONArrAppend(ctx, key, "$.tags", `"b"`, `"c"`).Result())
		expect("[1]")(client.JSONArrIndex(ctx, key, "$.tags", `"b"`).Result())
		expect(`["c"]`)(client.JSONArrPop(ctx, key, "$.tags", -1).Result())
		expect("[[x]]")(client.JSONObjKeys(ctx, key, "$.more").Result())
		expect("[[number]]")(client.JSONType(ctx, key, "$.more.x").Result())
		expect("OK")(client.JSONMerge(ctx, key, "$", `{"more":null}`).Result())
		expect(`{"name":"Zoë","visits":3,"tags":["a","b"]}`)(client.JSONGet(ctx, key).Result())
		expect("OK")(client.JSONMSet(ctx, key+"2", "$", `{"visits":5}`).Result())
		expect("[[3] [5] <nil>]")(client.JSONMGet(ctx, "$.visits", key, key+"2", key+"3").Result())
		expect("1")(client.JSONDel(ctx, key, "$").Result())
	}
}
