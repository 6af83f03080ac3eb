import com.google.gson.Gson;
import io.lettuce.core.RedisURI;
import io.lettuce.core.cluster.ClusterClientOptions;
import io.lettuce.core.cluster.ClusterTopologyRefreshOptions;
import io.lettuce.core.codec.StringCodec;
import io.lettuce.core.masterreplica.MasterReplica;
import java.io.File;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.BiConsumer;
import java.util.function.UnaryOperator;
import java.util.stream.Collectors;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.RedisClusterClient;
import redis.clients.jedis.RedisSentinelClient;
import redis.clients.jedis.SslOptions;
import redis.clients.jedis.UnifiedJedis;

/**
 * Writes to a cluster with Jedis or Lettuce until standard input ends. ../cluster starts this program and explains its output.
 *
 * <p>java ClusterLoad jedis|lettuce PREFIX TAGS HOST:PORT...
 */
public class ClusterLoad {
    static final int WORKERS = 6;

    static final Map<String, double[]> acknowledged = new ConcurrentHashMap<>();
    static final double[] longestPauses = new double[WORKERS];
    static volatile boolean stopping;
    static UnaryOperator<String> get;
    static BiConsumer<String, String> set;

    public static void main(String[] arguments) throws Exception {
        List<String> nodes = List.of(arguments).subList(3, arguments.length);
        String sentinelName = System.getenv("LOAD_SENTINEL_NAME");
        if (sentinelName != null) {
            connectWithSentinels(arguments[0], sentinelName, nodes);
        } else if (arguments[0].equals("jedis")) {
            connectJedis(nodes);
        } else {
            connectLettuce(nodes);
        }
        String[] tags = arguments[2].split(",");
        Thread[] workers = new Thread[WORKERS];
        for (int worker = 0; worker < WORKERS; worker++) {
            int number = worker;
            String[] part = Arrays.copyOfRange(tags, worker * tags.length / WORKERS, (worker + 1) * tags.length / WORKERS);
            workers[worker] = new Thread(() -> work(number, arguments[1], part));
            workers[worker].start();
        }
        System.in.readAllBytes();
        stopping = true;
        for (Thread worker : workers) {
            worker.join();
        }
        print(Map.of("acknowledged", acknowledged, "longest_pause_s", Arrays.stream(longestPauses).max().getAsDouble()));
        System.exit(0);
    }

    static void connectWithSentinels(String library, String name, List<String> nodes) {
        if (library.equals("jedis")) {
            var addresses = nodes.stream().map(HostAndPort::from).collect(Collectors.toSet());
            var client = RedisSentinelClient.builder().masterName(name).sentinels(addresses).build();
            get = client::get;
            set = client::set;
        } else {
            var client = io.lettuce.core.RedisClient.create();
            String address = "redis-sentinel://" + String.join(",", nodes) + "?sentinelMasterId=" + name;
            // Only a connection of MasterReplica subscribes to the events of the Sentinels.
            var commands = System.getenv("LOAD_SENTINEL_TIMEOUTS") == null
                ? client.connect(RedisURI.create(address)).sync()
                : MasterReplica.connect(client, StringCodec.UTF8, RedisURI.create(address + "&timeout=2s")).sync();
            get = commands::get;
            set = commands::set;
        }
    }

    static void connectJedis(List<String> nodes) {
        var config = DefaultJedisClientConfig.builder();
        String files = System.getenv("LOAD_TLS_FILES");
        if (files != null) {
            var store = new File(files + ".p12");
            char[] password = System.getenv("LOAD_PASSWORD").toCharArray();
            config.user(System.getenv("LOAD_USER")).password(new String(password))
                .sslOptions(SslOptions.builder().keystore(store, password).truststore(store, password).build());
        }
        var addresses = nodes.stream().map(HostAndPort::from).collect(Collectors.toSet());
        UnifiedJedis client = System.getenv("LOAD_WITHOUT_CLUSTER") != null
            ? RedisClient.builder().hostAndPort(HostAndPort.from(nodes.get(0))).clientConfig(config.build()).build()
            : RedisClusterClient.builder().nodes(addresses).clientConfig(config.build()).build();
        get = client::get;
        set = client::set;
    }

    static void connectLettuce(List<String> nodes) {
        var client = io.lettuce.core.cluster.RedisClusterClient.create(nodes.stream()
            .map(node -> RedisURI.create("redis://" + node + "?timeout=5s")).toList());
        client.setOptions(ClusterClientOptions.builder().topologyRefreshOptions(ClusterTopologyRefreshOptions.builder()
            .enableAllAdaptiveRefreshTriggers().enablePeriodicRefresh(Duration.ofSeconds(5)).build()).build());
        var commands = client.connect().sync();
        get = commands::get;
        set = commands::set;
    }

    static void work(int worker, String prefix, String[] tags) {
        int failures = 0;
        double lastSuccess = now();
        for (int index = 0; !stopping; index++) {
            // A failed write may still arrive later. So the next writes go to new keys.
            String key = prefix + ":{" + tags[index % tags.length] + "}:" + failures;
            String operation = "get";
            try {
                int number = (int) acknowledged.getOrDefault(key, new double[2])[0];
                String found = get.apply(key);
                if (!(found == null ? "0" : found).equals(String.valueOf(number))) {
                    operation = "compare";
                    throw new IllegalStateException(key + " is " + found + ", not " + number);
                }
                operation = "set";
                set.accept(key, String.valueOf(number + 1));
                acknowledged.put(key, new double[] {number + 1, now()});
                longestPauses[worker] = Math.max(longestPauses[worker], now() - lastSuccess);
                lastSuccess = now();
                Thread.sleep(20);
            } catch (Exception error) {
                failures++;
                // If Jedis gives up after several attempts, only the suppressed exception has the reason.
                String reason = error.getSuppressed().length > 0 ? " " + error.getSuppressed()[0] : "";
                print(Map.of("time", now(), "operation", operation, "text", error + reason));
                pauseAfterError();
            }
        }
    }

    static void pauseAfterError() {
        try {
            Thread.sleep(100);
        } catch (InterruptedException error) {
            Thread.currentThread().interrupt();
        }
    }

    static double now() {
        return System.currentTimeMillis() / 1e3;
    }

    static void print(Object line) {
        System.out.println(new Gson().toJson(line));
    }
}
