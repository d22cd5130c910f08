# Three nodes on one machine, which find each other:
#
#   make dist && docker compose -f deploy/compose.yaml up --build
#   docker compose -f deploy/compose.yaml exec node1 thaiyyal-node members
#   docker compose -f deploy/compose.yaml exec node1 thaiyyal-node console    # a link; browsers warn of the cluster's own CA
#
# node1 founds the cluster; `invite` then makes a join token for the other two, at each `up` a new one, since they expire.
# A node that has joined needs it no more: while all of them start again nobody can make one, and the old one will do.
# For nodes on several machines: docs/operations/docker.md.
name: thaiyyal

x-node: &node
  image: thaiyyal-node # node1 builds it, for all: built by several at once it "already exists"
  restart: on-failure
  stop_grace_period: 30s
  # Else each node would offer steps with `resources` all memory of the machine. Their limits are watched: docs/operations/resource-limits.md.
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
    network_mode: service:node1 # whose credential it finds in node1's volume
    entrypoint: [sh, -c, "cd /run/thaiyyal && if thaiyyal-node token create --uses 2 --quiet > new; then mv new token; else test -s token; fi"]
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
