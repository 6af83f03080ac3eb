# Three primaries, each with a replica:
#
#   CAIRN_PASSWORD=... docker compose up --build
#
# The page is at http://127.0.0.1:9121/. Clients must run in the network of the nodes: docker compose exec node1 redis-cli -c
#
# Or a group, which is one primary with two replicas (docs/failover.md):
#
#   CAIRN_PASSWORD=... docker compose up --build --detach group
#
# Any client can use 127.0.0.1:8001, 8002 or 8003. Clients for Sentinel must run in the network of the nodes, and use port 26379.
# To stop it: CAIRN_PASSWORD=... docker compose --profile group down

x-node: &node
  build: .
  environment: &environment
    REDISCLI_AUTH: ${CAIRN_PASSWORD:?Set CAIRN_PASSWORD}
  restart: unless-stopped
  stop_grace_period: 5m
  mem_limit: 1g
  # With its name, a node is found again after its IP address has changed.
  entrypoint:
    - sh
    - -c
    - >-
      exec cairn-server /etc/cairn/cairn.conf --requirepass "$$REDISCLI_AUTH" --masterauth "$$REDISCLI_AUTH"
      --cluster-announce-hostname "$$0" --cluster-enabled yes

x-group-node: &group-node
  <<: *node
  profiles: [group]
  entrypoint:
    - sh
    - -c
    - >-
      exec cairn-server /etc/cairn/cairn.conf --requirepass "$$REDISCLI_AUTH"
      --cluster-announce-hostname "$$0" --cluster-preferred-endpoint-type hostname --cluster-enabled yes
      --port 7000 --standalone-port 6379 --sentinel-port 26379

services:
  node1: { <<: *node, command: [node1], volumes: ["data1:/data"], ports: ["127.0.0.1:9121:9121"] }
  node2: { <<: *node, command: [node2], volumes: ["data2:/data"] }
  node3: { <<: *node, command: [node3], volumes: ["data3:/data"] }
  node4: { <<: *node, command: [node4], volumes: ["data4:/data"] }
  node5: { <<: *node, command: [node5], volumes: ["data5:/data"] }
  node6: { <<: *node, command: [node6], volumes: ["data6:/data"] }
  # Joins the nodes at their first start.
  create:
    build: .
    environment: *environment
    depends_on:
      node1: { condition: service_healthy }
      node2: { condition: service_healthy }
      node3: { condition: service_healthy }
      node4: { condition: service_healthy }
      node5: { condition: service_healthy }
      node6: { condition: service_healthy }
    entrypoint:
      - sh
      - -c
      - >-
        redis-cli -h node1 cluster info | grep -qE 'cluster_slots_assigned:16384|LOADING' && exit 0;
        redis-cli --cluster create --cluster-replicas 1 --cluster-yes
        $$(getent hosts node1 node2 node3 node4 node5 node6 | sed 's/ .*/:6379/')

  group1: { <<: *group-node, command: [group1], volumes: ["group1:/data"], ports: ["127.0.0.1:8001:6379"] }
  group2: { <<: *group-node, command: [group2], volumes: ["group2:/data"], ports: ["127.0.0.1:8002:6379"] }
  group3: { <<: *group-node, command: [group3], volumes: ["group3:/data"], ports: ["127.0.0.1:8003:6379"] }
  # Joins the nodes of the group. It leaves a complete group as it is.
  group:
    build: .
    profiles: [group]
    environment: *environment
    depends_on:
      group1: { condition: service_healthy }
      group2: { condition: service_healthy }
      group3: { condition: service_healthy }
    entrypoint: [cairn, cluster, create, "group1:7000,group2:7000,group3:7000"]

volumes: { data1: {}, data2: {}, data3: {}, data4: {}, data5: {}, data6: {}, group1: {}, group2: {}, group3: {} }
