# A fleet in containers: one orchestrator, six nodes in three regions, six targets, some traffic.
#
#   docker-compose up -d                                          builds the image once, then starts
#   docker-compose exec orchestrator tradewind token --show       prints the token
#   docker-compose run --rm cli status                            runs any command against the fleet
#
# docs/start/demo.md has a tour. TRADEWIND_IMAGE names an image that is there already. The image that
# this file builds optimises only the request path; TRADEWIND_PROFILE=release optimises everything.
#
# All ports listen beyond loopback inside the network, so every control port requires the cluster
# token, which the first service creates. Ports are published on this machine's loopback:
# orchestrator 7400 (gRPC) and 7401 (HTTP), nodes 8081-8086 (traffic) and 7501-7506 (peers),
# targets 9001-9006. Distance between regions is added by the processes themselves.

x-tradewind: &tradewind
  image: ${TRADEWIND_IMAGE:-tradewind:local}
  # No registry has this image: one of the same name there would be somebody else's.
  pull_policy: never
  mem_limit: 512m
  pids_limit: 256
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  networks: [fleet]

# What nodes and commands need to reach the orchestrator.
x-client: &client
  TRADEWIND_ORCHESTRATOR: http://orchestrator:7400
  TRADEWIND_TOKEN_FILE: /run/tradewind/token

x-node: &node
  <<: *tradewind
  restart: unless-stopped
  environment:
    <<: *client
    TRADEWIND_LISTEN: 0.0.0.0:8080
    TRADEWIND_PEER_LISTEN: 0.0.0.0:7500
    TRADEWIND_SIMULATE: /etc/tradewind/distances.toml
    # Three hundred lines a second would hide everything else.
    TRADEWIND_ACCESS_LOG: "off"
  healthcheck: &node-health
    test: ["CMD", "/tradewind", "healthcheck", "--node", "http://127.0.0.1:7500"]
    interval: 3s
    timeout: 3s
    start_period: 10s
    retries: 5
  depends_on:
    orchestrator: { condition: service_healthy }

x-target: &target
  <<: *tradewind
  restart: unless-stopped
  healthcheck:
    <<: *node-health
    test: ["CMD", "/tradewind", "healthcheck", "--node", "http://127.0.0.1:9000"]

services:
  # Creates the cluster token on the first start and keeps it afterwards. The only service that
  # builds the image: the others use the same tag.
  token:
    <<: *tradewind
    build:
      context: .
      args:
        BASE: ${TRADEWIND_BASE:-rust:1.100-trixie}
        PROFILE: ${TRADEWIND_PROFILE:-compose}
    command: ["token", "--out", "/run/tradewind/token"]
    healthcheck: { disable: true }
    volumes: ["token:/run/tradewind"]

  orchestrator:
    <<: *tradewind
    restart: unless-stopped
    command: ["orchestrator", "--grpc-listen", "0.0.0.0:7400", "--http-listen", "0.0.0.0:7401"]
    environment: *client
    healthcheck:
      <<: *node-health
      test: ["CMD", "/tradewind", "healthcheck", "--orchestrator", "http://127.0.0.1:7401"]
    ports: ["127.0.0.1:7400:7400", "127.0.0.1:7401:7401"]
    depends_on:
      token: { condition: service_completed_successfully }
    volumes:
      - orchestrator:/data
      - token:/run/tradewind:ro

  # The connection of sin2 to the orchestrator. `docker-compose pause link` stalls its stream.
  link:
    <<: *tradewind
    restart: unless-stopped
    command: ["demo", "link", "--listen=0.0.0.0:7400", "--to=orchestrator:7400"]
    healthcheck: { disable: true }
    depends_on:
      token: { condition: service_completed_successfully }

  fra1:
    <<: *node
    networks: { fleet: { ipv4_address: 172.30.1.11 } }
    command:
      - node
      - --id=fra1
      - --region=fra
      - --seed=http://iad1:7500
      - --seed=http://sin1:7500
    ports: ["127.0.0.1:8081:8080", "127.0.0.1:7501:7500"]
    volumes:
      - fra1:/data
      - token:/run/tradewind:ro
      - ./docs/examples/distances.toml:/etc/tradewind/distances.toml:ro

  fra2:
    <<: *node
    networks: { fleet: { ipv4_address: 172.30.1.12 } }
    command:
      - node
      - --id=fra2
      - --region=fra
      - --seed=http://fra1:7500
      - --seed=http://iad1:7500
    ports: ["127.0.0.1:8082:8080", "127.0.0.1:7502:7500"]
    volumes:
      - fra2:/data
      - token:/run/tradewind:ro
      - ./docs/examples/distances.toml:/etc/tradewind/distances.toml:ro

  iad1:
    <<: *node
    networks: { fleet: { ipv4_address: 172.30.2.11 } }
    command:
      - node
      - --id=iad1
      - --region=iad
      - --seed=http://fra1:7500
      - --seed=http://sin1:7500
    ports: ["127.0.0.1:8083:8080", "127.0.0.1:7503:7500"]
    volumes:
      - iad1:/data
      - token:/run/tradewind:ro
      - ./docs/examples/distances.toml:/etc/tradewind/distances.toml:ro

  iad2:
    <<: *node
    networks: { fleet: { ipv4_address: 172.30.2.12 } }
    command:
      - node
      - --id=iad2
      - --region=iad
      - --seed=http://fra1:7500
      - --seed=http://iad1:7500
    ports: ["127.0.0.1:8084:8080", "127.0.0.1:7504:7500"]
    volumes:
      - iad2:/data
      - token:/run/tradewind:ro
      - ./docs/examples/distances.toml:/etc/tradewind/distances.toml:ro

  sin1:
    <<: *node
    networks: { fleet: { ipv4_address: 172.30.3.11 } }
    command:
      - node
      - --id=sin1
      - --region=sin
      - --seed=http://fra1:7500
      - --seed=http://iad1:7500
    ports: ["127.0.0.1:8085:8080", "127.0.0.1:7505:7500"]
    volumes:
      - sin1:/data
      - token:/run/tradewind:ro
      - ./docs/examples/distances.toml:/etc/tradewind/distances.toml:ro

  sin2:
    <<: *node
    networks: { fleet: { ipv4_address: 172.30.3.12 } }
    command:
      - node
      - --id=sin2
      - --region=sin
      - --orchestrator=http://link:7400
      - --seed=http://fra1:7500
      - --seed=http://iad1:7500
    ports: ["127.0.0.1:8086:8080", "127.0.0.1:7506:7500"]
    volumes:
      - sin2:/data
      - token:/run/tradewind:ro
      - ./docs/examples/distances.toml:/etc/tradewind/distances.toml:ro

  target-fra-1:
    <<: *target
    command: ["demo", "target", "--listen=0.0.0.0:9000", "--region=fra", "--name=target-fra-1"]
    ports: ["127.0.0.1:9001:9000"]

  target-fra-2:
    <<: *target
    command: ["demo", "target", "--listen=0.0.0.0:9000", "--region=fra", "--name=target-fra-2"]
    ports: ["127.0.0.1:9002:9000"]

  target-iad-1:
    <<: *target
    command: ["demo", "target", "--listen=0.0.0.0:9000", "--region=iad", "--name=target-iad-1"]
    ports: ["127.0.0.1:9003:9000"]

  target-iad-2:
    <<: *target
    command: ["demo", "target", "--listen=0.0.0.0:9000", "--region=iad", "--name=target-iad-2"]
    ports: ["127.0.0.1:9004:9000"]

  target-sin-1:
    <<: *target
    command: ["demo", "target", "--listen=0.0.0.0:9000", "--region=sin", "--name=target-sin-1"]
    ports: ["127.0.0.1:9005:9000"]

  target-sin-2:
    <<: *target
    command: ["demo", "target", "--listen=0.0.0.0:9000", "--region=sin", "--name=target-sin-2"]
    ports: ["127.0.0.1:9006:9000"]

  # Puts the first rules in force, once the whole fleet listens.
  rules:
    <<: *tradewind
    command:
      - apply
      - /etc/tradewind/rules.yaml
      - /etc/tradewind/site.yaml
      - --wait=all
    environment: *client
    healthcheck: { disable: true }
    depends_on:
      orchestrator: { condition: service_healthy }
      fra1: { condition: service_healthy }
      fra2: { condition: service_healthy }
      iad1: { condition: service_healthy }
      iad2: { condition: service_healthy }
      sin1: { condition: service_healthy }
      sin2: { condition: service_healthy }
    volumes:
      - token:/run/tradewind:ro
      - ./docs/examples/demo-rules.yaml:/etc/tradewind/rules.yaml:ro
      - ./docs/examples/demo-site.yaml:/etc/tradewind/site.yaml:ro

  # Fifty requests a second to each node, so that there is something to measure.
  load:
    <<: *tradewind
    restart: unless-stopped
    command:
      - demo
      - load
      - --rate=50
      - --node=http://fra1:8080
      - --node=http://fra2:8080
      - --node=http://iad1:8080
      - --node=http://iad2:8080
      - --node=http://sin1:8080
      - --node=http://sin2:8080
    healthcheck: { disable: true }
    depends_on:
      rules: { condition: service_completed_successfully }

  # The command line, for `docker-compose run`. Its profile keeps `up` from starting it.
  cli:
    <<: *tradewind
    profiles: [cli]
    command: ["status"]
    environment: *client
    healthcheck: { disable: true }
    volumes: ["token:/run/tradewind:ro"]

# Fixed addresses, because docs/examples/distances.toml says by address which peer stands where.
networks:
  fleet:
    ipam:
      config:
        - subnet: 172.30.0.0/16
          ip_range: 172.30.128.0/17

volumes:
  token: {}
  orchestrator: {}
  fra1: {}
  fra2: {}
  iad1: {}
  iad2: {}
  sin1: {}
  sin2: {}
