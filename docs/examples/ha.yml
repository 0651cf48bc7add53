# Three orchestrators that share a store in three members of etcd, and six nodes in three regions.
#
#   docker-compose -f docs/examples/ha.yml up                  builds both images once, then starts
#
# Stop any orchestrator or any member of etcd: rules can still be written, and the nodes go on.
# docs/operate/high-availability.md describes the setup. Published on this machine's
# loopback: orchestrators 7400-7402 (gRPC) and 7411-7413 (HTTP), nodes 8081-8086. Commands need the
# token: docker-compose -f docs/examples/ha.yml exec orchestrator1 tradewind token --show

x-tradewind: &tradewind
  image: ${TRADEWIND_IMAGE:-tradewind:dist}
  mem_limit: 512m
  pids_limit: 256
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-etcd: &etcd
  image: ${ETCD_IMAGE:-tradewind-etcd:local}
  restart: unless-stopped
  mem_limit: 512m
  environment: &etcd-settings
    ETCD_DATA_DIR: /data
    ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
    ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
    ETCD_INITIAL_CLUSTER: etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380
    ETCD_INITIAL_CLUSTER_STATE: new
    # The orchestrators need no history of keys.
    ETCD_AUTO_COMPACTION_MODE: periodic
    ETCD_AUTO_COMPACTION_RETENTION: 5m

x-orchestrator: &orchestrator
  <<: *tradewind
  restart: unless-stopped
  command: ["orchestrator", "--grpc-listen", "0.0.0.0:7400", "--http-listen", "0.0.0.0:7401"]
  environment:
    TRADEWIND_TOKEN_FILE: /run/tradewind/token
    TRADEWIND_STORE: etcd://etcd1:2379,etcd2:2379,etcd3:2379/tradewind
    # The orchestrators have the cluster key in common.
    TRADEWIND_KEYS: /run/tradewind
  healthcheck: &health
    test: ["CMD", "/tradewind", "healthcheck", "--orchestrator", "http://127.0.0.1:7401"]
    interval: 3s
    timeout: 3s
    start_period: 15s
    retries: 5

x-node: &node
  <<: *tradewind
  restart: unless-stopped
  environment:
    TRADEWIND_LISTEN: 0.0.0.0:8080
    TRADEWIND_PEER_LISTEN: 0.0.0.0:7500
    TRADEWIND_TOKEN_FILE: /run/tradewind/token
    # One that answers is enough: it names the others.
    TRADEWIND_ORCHESTRATOR: http://orchestrator1:7400,http://orchestrator2:7400
    TRADEWIND_ACCESS_LOG: "off"
  healthcheck:
    <<: *health
    test: ["CMD", "/tradewind", "healthcheck", "--node", "http://127.0.0.1:7500"]
  depends_on:
    token: { condition: service_completed_successfully }

services:
  # Creates the cluster token on the first start. The only service that builds the image.
  token:
    <<: *tradewind
    build: { context: ../.., args: { PROFILE: dist } }
    command: ["token", "--out", "/run/tradewind/token"]
    healthcheck: { disable: true }
    volumes: ["shared:/run/tradewind"]

  etcd1:
    <<: *etcd
    build: { context: etcd }
    environment:
      <<: *etcd-settings
      ETCD_NAME: etcd1
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd1:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd1:2380
    volumes: ["etcd1:/data"]

  etcd2:
    <<: *etcd
    environment:
      <<: *etcd-settings
      ETCD_NAME: etcd2
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd2:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd2:2380
    volumes: ["etcd2:/data"]

  etcd3:
    <<: *etcd
    environment:
      <<: *etcd-settings
      ETCD_NAME: etcd3
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd3:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd3:2380
    volumes: ["etcd3:/data"]

  # Creates the cluster key on the first start; the others wait for it.
  orchestrator1:
    <<: *orchestrator
    depends_on:
      token: { condition: service_completed_successfully }
    ports: ["127.0.0.1:7400:7400", "127.0.0.1:7411:7401"]
    volumes: ["orchestrator1:/data", "shared:/run/tradewind"]

  orchestrator2:
    <<: *orchestrator
    depends_on:
      orchestrator1: { condition: service_healthy }
    ports: ["127.0.0.1:7401:7400", "127.0.0.1:7412:7401"]
    volumes: ["orchestrator2:/data", "shared:/run/tradewind:ro"]

  orchestrator3:
    <<: *orchestrator
    depends_on:
      orchestrator1: { condition: service_healthy }
    ports: ["127.0.0.1:7402:7400", "127.0.0.1:7413:7401"]
    volumes: ["orchestrator3:/data", "shared:/run/tradewind:ro"]

  fra1:
    <<: *node
    command: ["node", "--id=fra1", "--region=fra"]
    ports: ["127.0.0.1:8081:8080"]
    volumes: ["fra1:/data", "shared:/run/tradewind:ro"]

  fra2:
    <<: *node
    command: ["node", "--id=fra2", "--region=fra"]
    ports: ["127.0.0.1:8082:8080"]
    volumes: ["fra2:/data", "shared:/run/tradewind:ro"]

  iad1:
    <<: *node
    command: ["node", "--id=iad1", "--region=iad"]
    ports: ["127.0.0.1:8083:8080"]
    volumes: ["iad1:/data", "shared:/run/tradewind:ro"]

  iad2:
    <<: *node
    command: ["node", "--id=iad2", "--region=iad"]
    ports: ["127.0.0.1:8084:8080"]
    volumes: ["iad2:/data", "shared:/run/tradewind:ro"]

  sin1:
    <<: *node
    command: ["node", "--id=sin1", "--region=sin"]
    ports: ["127.0.0.1:8085:8080"]
    volumes: ["sin1:/data", "shared:/run/tradewind:ro"]

  sin2:
    <<: *node
    command: ["node", "--id=sin2", "--region=sin"]
    ports: ["127.0.0.1:8086:8080"]
    volumes: ["sin2:/data", "shared:/run/tradewind:ro"]

volumes:
  shared:
  etcd1:
  etcd2:
  etcd3:
  orchestrator1:
  orchestrator2:
  orchestrator3:
  fra1:
  fra2:
  iad1:
  iad2:
  sin1:
  sin2:
