import java.util.Map;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.RedisClusterClient;
import redis.clients.jedis.UnifiedJedis;
import redis.clients.jedis.json.Path2;

/** The JSON functions of Jedis. */
public class Documents {
    static void expect(String wanted, Object found) {
        if (!wanted.equals(String.valueOf(found))) {
            throw new AssertionError("expected " + wanted + ", found " + found);
        }
    }

    public static void main(String[] arguments) {
        HostAndPort address = new HostAndPort("127.0.0.1", Integer.parseInt(arguments[0]));
        boolean isCluster = arguments[1].equals("cluster");
        try (UnifiedJedis client = isCluster ? RedisClusterClient.create(address) : RedisClient.create(address)) {
            Path2 tags = Path2.of("$.tags");
            for (int number = 0; number < 10; number++) {
                String key = "{java" + number + "}";
                expect("OK", client.jsonSet(key, Path2.ROOT_PATH, "{\"name\":\"Zoe\",\"tags\":[\"a\"],\"new\":true}"));
                expect("OK", client.jsonSetWithEscape(key, Path2.of("$.more"), Map.of("x", 0.1)));
                expect("[3]", client.jsonArrAppendWithEscape(key, tags, "b", "c"));
                expect("[1]", client.jsonArrIndexWithEscape(key, tags, "b"));
                expect("[c]", client.jsonArrPop(key, tags));
                expect("[4]", client.jsonStrAppend(key, Path2.of("$.name"), "!"));
                expect("[false]", client.jsonToggle(key, Path2.of("$.new")));
                expect("[[x]]", client.jsonObjKeys(key, Path2.of("$.more")));
                expect("[0.6]", client.jsonNumIncrBy(key, Path2.of("$.more.x"), 0.5));
                expect("OK", client.jsonMerge(key, Path2.ROOT_PATH, "{\"more\":null}"));
                expect("[[\"a\",\"b\"]]", client.jsonGet(key, tags));
                expect("[[\"Zoe!\"], null]", client.jsonMGet(Path2.of("$.name"), key, key + "2"));
                expect("1", client.jsonDel(key));
            }
        }
    }
}
