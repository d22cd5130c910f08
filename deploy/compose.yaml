# Runs a three-node cluster on one machine. For several machines, see docs/operations/docker.md.
#
#   make dist && docker compose -f deploy/compose.yaml up --build
#   docker compose -f deploy/compose.yaml exec node1 thaiyyal-node cluster members
#   docker compose -f deploy/compose.yaml exec node1 thaiyyal-node console
#
# The last command prints a login link. Browsers show a warning, because the cluster uses its own CA.
#
# node1 creates the cluster, and `invite` creates a join token for the other two nodes. Tokens expire, so every `up`
# creates a new one. That fails while the whole cluster restarts, because there is no leader yet. The old token then
# stays in place, which is harmless: a node needs a valid token only to join for the first time.
name: thaiyyal

x-node: &node
  image: thaiyyal-node # Only node1 builds the image, because concurrent builds fail with "already exists".
  restart: on-failure
  stop_grace_period: 30s
  # Without this limit, each node would offer all of the machine's memory to steps that request `resources`. In a
  # container, the node enforces step limits by polling. See docs/operations/resource-limits.md.
  mem_limit: 4g
  read_only: true
  cap_drop: [ALL]
  security_opt: [no-new-privileges]
  tmpfs: [/tmp]

x-joining: &joining
  THAIYYAL_CLUSTER: "[::]:7411"
  THAIYYAL_JOIN: node1 node2 node3
  THAIYYAL_TOKEN_FILE: /run/thaiyyal/token

services:
  node1:
    <<: *node
    build:
      context: ..
      dockerfile: deploy/Dockerfile
    hostname: node1
    environment:
      THAIYYAL_CLUSTER: "[::]:7411"
      THAIYYAL_ADVERTISE: node1
    volumes: ["node1:/var/lib/thaiyyal"]
    ports: ["127.0.0.1:7410:7410"]

  invite:
    <<: *node
    network_mode: service:node1 # Calls node1 on loopback, with the local credential in node1's volume.
    entrypoint: [sh, -c, "cd /run/thaiyyal && if thaiyyal-node cluster tokens create --uses 2 --quiet > new; then mv new token; else test -s token; fi"]
    healthcheck:
      disable: true
    volumes: ["node1:/var/lib/thaiyyal:ro", "invitation:/run/thaiyyal"]
    depends_on:
      node1:
        condition: service_healthy

  node2:
    <<: *node
    hostname: node2
    environment:
      <<: *joining
      THAIYYAL_ADVERTISE: node2
    volumes: ["node2:/var/lib/thaiyyal", "invitation:/run/thaiyyal:ro"]
    depends_on: &invited
      invite:
        condition: service_completed_successfully

  node3:
    <<: *node
    hostname: node3
    environment:
      <<: *joining
      THAIYYAL_ADVERTISE: node3
    volumes: ["node3:/var/lib/thaiyyal", "invitation:/run/thaiyyal:ro"]
    depends_on: *invited

volumes:
  node1:
  node2:
  node3:
  invitation:
