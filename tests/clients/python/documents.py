"""The JSON functions of redis-py, in both protocols."""

import sys

import redis

port, mode = sys.argv[1:]
for protocol in (2, 3):
    connect = redis.RedisCluster if mode == "cluster" else redis.Redis
    client = connect(host="127.0.0.1", port=int(port), protocol=protocol, decode_responses=True)
    json = client.json()
    for key in (f"{{python{number}}}" for number in range(10)):
        assert json.set(key, "$", {"name": "Zoë", "visits": 1, "tags": ["a"], "new": True, "more": {"x": 0.1}})
        assert json.set(key, "$.name", "other", nx=True) is None
        assert json.numincrby(key, "$.visits", 2) == [3]
        assert json.arrappend(key, "$.tags", "b", "c") == [3]
        assert json.arrinsert(key, "$.tags", 0, None) == [4]
        assert json.arrindex(key, "$.tags", "b") == [2]
        assert json.arrpop(key, ".tags") == "c"
        assert json.arrtrim(key, "$.tags", 1, -1) == json.arrlen(key, "$.tags") == [2]
        assert json.strappend(key, "!", "$.name") == json.strlen(key, "$.name") == [5]
        assert json.toggle(key, "$.new") == [0]
        assert json.objkeys(key, "$.more") == [["x"]] and json.objlen(key) == 5
        assert json.clear(key, "$.more") == 1 and json.merge(key, "$", {"more": None})
        assert json.get(key) == {"name": "Zoë!", "visits": 3, "tags": ["a", "b"], "new": False}
        assert json.mset([(key, "$.visits", 4), (key + "2", "$", {"visits": 5})])
        assert json.mget([key, key + "2", key + "3"], "$.visits") == [[4], [5], None]
        assert json.get(key, '$.tags[?(@ =~ "^b")]') == ["b"]
        assert json.debug("MEMORY", key) > 0
        assert json.delete(key) == 1 and json.get(key) is None
