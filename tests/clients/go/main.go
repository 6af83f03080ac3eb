// Writes to a cluster with go-redis until standard input ends. ../cluster starts this program and explains its output.
//
//	cluster-load PREFIX TAGS HOST:PORT...
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

const workers = 6

var (
	client       redis.UniversalClient
	stopping     atomic.Bool
	lock         sync.Mutex
	acknowledged = map[string][2]float64{}
	longestPause float64
)

func now() float64 { return float64(time.Now().UnixMicro()) / 1e6 }

func report(operation string, err error) {
	line, _ := json.Marshal(map[string]any{"time": now(), "operation": operation, "text": err.Error()})
	fmt.Println(string(line))
}

// step reads the last acknowledged number of the key, and writes the next number. It returns the failed operation.
func step(key string) (string, error) {
	lock.Lock()
	number := int(acknowledged[key][0])
	lock.Unlock()
	found, err := client.Get(context.Background(), key).Int()
	if err != nil && !errors.Is(err, redis.Nil) {
		return "get", err
	}
	if found != number {
		return "compare", fmt.Errorf("%s is %d, not %d", key, found, number)
	}
	if err := client.Set(context.Background(), key, number+1, 0).Err(); err != nil {
		return "set", err
	}
	lock.Lock()
	acknowledged[key] = [2]float64{float64(number + 1), now()}
	lock.Unlock()
	return "", nil
}

func work(prefix string, tags []string) {
	failures, lastSuccess := 0, now()
	for index := 0; !stopping.Load(); index++ {
		// A failed write may still arrive later. So the next writes go to new keys.
		operation, err := step(fmt.Sprintf("%s:{%s}:%d", prefix, tags[index%len(tags)], failures))
		if err != nil {
			failures++
			report(operation, err)
			time.Sleep(100 * time.Millisecond)
			continue
		}
		lock.Lock()
		longestPause = max(longestPause, now()-lastSuccess)
		lock.Unlock()
		lastSuccess = now()
		time.Sleep(20 * time.Millisecond)
	}
}

func connect(addresses []string) redis.UniversalClient {
	if name := os.Getenv("LOAD_SENTINEL_NAME"); name != "" {
		options := redis.FailoverOptions{MasterName: name, SentinelAddrs: addresses}
		if os.Getenv("LOAD_SENTINEL_TIMEOUTS") != "" {
			// All attempts to ask a silent Sentinel must end before the dial timeout. Only then does go-redis ask the others.
			options.ReadTimeout, options.DialTimeout = time.Second, 10*time.Second
		}
		return redis.NewFailoverClient(&options)
	}
	options := redis.UniversalOptions{
		Addrs: addresses, DialTimeout: 2 * time.Second, ReadTimeout: 2 * time.Second, WriteTimeout: 2 * time.Second,
	}
	if files := os.Getenv("LOAD_TLS_FILES"); files != "" {
		pair, err := tls.LoadX509KeyPair(files+".crt", files+".key")
		if err != nil {
			panic(err)
		}
		options.Username, options.Password = os.Getenv("LOAD_USER"), os.Getenv("LOAD_PASSWORD")
		options.TLSConfig = &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: x509.NewCertPool()}
		options.TLSConfig.RootCAs.AddCert(pair.Leaf)
	}
	if os.Getenv("LOAD_WITHOUT_CLUSTER") != "" {
		return redis.NewClient(options.Simple())
	}
	return redis.NewClusterClient(options.Cluster())
}

func main() {
	tags := strings.Split(os.Args[2], ",")
	client = connect(os.Args[3:])
	var running sync.WaitGroup
	for worker := range workers {
		running.Go(func() { work(os.Args[1], tags[worker*len(tags)/workers:(worker+1)*len(tags)/workers]) })
	}
	_, _ = io.Copy(io.Discard, os.Stdin)
	stopping.Store(true)
	running.Wait()
	line, _ := json.Marshal(map[string]any{"acknowledged": acknowledged, "longest_pause_s": longestPause})
	fmt.Println(string(line))
}
