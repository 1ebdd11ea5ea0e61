# Three nodes with a volume each, a client, and the partition tests:
#   docker compose up -d --build
#   docker compose run --rm cli put a 1
#   docker compose run --rm tests
# Also works with docker-compose 1.29. docs/guides/compose.md covers ports, applications, backups and upgrades.
x-node: &node
  image: kv-node
  # The image is built here. Without this line, compose v2 looks for it on Docker Hub first.
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 20s
  networks: [cluster]
  command: [run]
  # Health is this process, its disk and its membership, never the quorum: a partition must not get good nodes killed.
  healthcheck:
    test: [CMD, /kv-client, --endpoints, "127.0.0.1:7301", health, --member]
    interval: 2s
    timeout: 3s
    retries: 15

x-settings: &settings
  KV_MEMBERS: 1=node1:7301,2=node2:7301,3=node3:7301
  KV_ENDPOINTS: node1:7301,node2:7301,node3:7301
  KV_LISTEN: 0.0.0.0:7301
  KV_DATA: /data
  # For curl, browsers and etcd's clients. The port has neither TLS nor a token: every program on this machine and
  # every container in the network `cluster` can read and write all keys.
  KV_HTTP: 0.0.0.0:7380
  KV_HTTP_INSECURE: without-key
  # The member list has 127.0.0.1 for clients on this machine, and the nodes' names for containers.
  KV_HTTP_SPLIT_HORIZON: "true"
  # A node that has lost its volume rejoins by itself, once the other two are up.
  KV_REPLACE_LOST: "true"
  # `docker compose --env-file faults.env up -d` lets clients cut the links between the nodes. Only for tests.
  KV_ENABLE_FAULTS: "${KV_ENABLE_FAULTS:-false}"
  # Packets are not encrypted without a key; a node listens on more than loopback only when told that this is accepted.
  KV_INSECURE: "true"
  # A key protects the UDP traffic of the nodes and kv-client. With a key, a node refuses to start while its HTTP port is open to all.
  # Make the key, uncomment KV_KEY_FILE, set KV_HTTP to "" or give it TLS and a token, and run `docker compose up -d` again:
  #   docker compose run --rm --entrypoint /kv-server cli keygen --out /keys/cluster
  # KV_KEY_FILE: /keys/cluster

x-tool: &tool
  pull_policy: never
  profiles: [tools]
  networks: [cluster]
  # Relative paths lead into the directory `files` of the host. Root can write there, whoever owns it, and gives new files to that owner.
  user: "0:0"
  working_dir: /files
  volumes: ["./files:/files:z", "keys:/keys"]
  environment:
    <<: *settings
    KV_CHOWN_DIRS: /files:/keys

services:
  node1:
    <<: *node
    # Builds the image of the nodes and of `cli`. The other nodes depend on this one, so that it comes first.
    build:
      context: .
      target: "${KV_BUILD_TARGET:-runtime}"
      args:
        # Builds soon. For production on arm64, set KV_BUILD_PROFILE=lto.
        KV_BUILD_PROFILE: "${KV_BUILD_PROFILE:-quick}"
    environment:
      <<: *settings
      KV_ID: 1
      KV_HTTP_ADVERTISE: http://127.0.0.1:${KV_HTTP_PORT_1:-7380},http://node1:7380
    ports: ["127.0.0.1:${KV_UDP_PORT_1:-7301}:7301/udp", "127.0.0.1:${KV_HTTP_PORT_1:-7380}:7380"]
    volumes: ["data1:/data", "keys:/keys"]
  node2:
    <<: *node
    depends_on: [node1]
    environment:
      <<: *settings
      KV_ID: 2
      KV_HTTP_ADVERTISE: http://127.0.0.1:${KV_HTTP_PORT_2:-7381},http://node2:7380
    ports: ["127.0.0.1:${KV_UDP_PORT_2:-7302}:7301/udp", "127.0.0.1:${KV_HTTP_PORT_2:-7381}:7380"]
    volumes: ["data2:/data", "keys:/keys"]
  node3:
    <<: *node
    depends_on: [node1]
    environment:
      <<: *settings
      KV_ID: 3
      KV_HTTP_ADVERTISE: http://127.0.0.1:${KV_HTTP_PORT_3:-7382},http://node3:7380
    ports: ["127.0.0.1:${KV_UDP_PORT_3:-7303}:7301/udp", "127.0.0.1:${KV_HTTP_PORT_3:-7382}:7380"]
    volumes: ["data3:/data", "keys:/keys"]
  cli:
    <<: *tool
    image: kv-node
    entrypoint: [/kv-client]
    # A file outside `files` would vanish with the container, so writing one must fail.
    read_only: true
  tests:
    <<: *tool
    image: kv-tests
    # Built when it first runs.
    build:
      context: .
      target: "${KV_BUILD_TARGET:-runtime}-tests"
      args:
        KV_BUILD_PROFILE: "${KV_BUILD_PROFILE:-quick}"
    entrypoint: [/jepsen-tests, run, --endpoints, "node1:7301,node2:7301,node3:7301"]

networks:
  cluster: {}

volumes:
  data1: {}
  data2: {}
  data3: {}
  keys: {}
