# Five masters set up as they should run, and the command quorumlock beside them.
#
#   docker compose up -d --no-recreate                      the masters
#   docker compose run --rm --no-deps quorumlock doctor     the command, on these masters
#   docker compose --profile demo up -d --no-recreate       two workers contend for one lock
#   docker compose --profile faults up -d --no-recreate     the same, and what each master says
#   docker compose logs -f worker-a worker-b watch          shows that
#   ./faults cut 4 5                                        breaks masters; ./faults says what else it can do
#   docker compose --profile demo --profile faults down -v  nothing is left
#
# Without --no-recreate and --no-deps, Compose restarts all masters at once after an edit of this
# file, and no lock is granted for a minute. Apply an edit to one master at a time:
#
#   docker compose up -d master-1
#   docker compose run --rm --no-deps quorumlock masters repair
#
# Five masters on one machine are there to be looked at: they fail together. In production each is
# on a machine of its own, with the same settings: docs/operating.md says how.

x-master: &master
  image: redis:8
  command: [redis-server, /etc/quorumlock/master.conf]
  user: redis
  read_only: true
  cap_drop: [ALL]
  restart: unless-stopped
  # Twice `maxmemory`: a rewrite of the append-only file copies what changes meanwhile.
  mem_limit: 256m
  healthcheck:
    test: [CMD, redis-cli, -e, --user, health, --pass, any, --no-auth-warning, ping]
    interval: 2s
    timeout: 2s
    retries: 5
    start_period: 10s

x-client: &client
  image: ${QUORUMLOCK_IMAGE:-quorumlock}
  build:
    context: ..
    dockerfile: docker/Dockerfile
  environment:
    QUORUMLOCK_MASTERS: "redis://quorumlock:change-me@master-1,redis://quorumlock:change-me@master-2,\
      redis://quorumlock:change-me@master-3,redis://quorumlock:change-me@master-4,\
      redis://quorumlock:change-me@master-5"
    QUORUMLOCK_PREFIX: "locks:"
  # Clients take masters that they meet for the first time as new ones at once only if all are there.
  depends_on:
    master-1: {condition: service_healthy}
    master-2: {condition: service_healthy}
    master-3: {condition: service_healthy}
    master-4: {condition: service_healthy}
    master-5: {condition: service_healthy}

x-worker: &worker
  <<: *client
  profiles: [demo, faults]
  volumes: ["./worker:/demo/worker:ro"]
  entrypoint: [sh, /demo/worker]

services:
  # Each has a volume of its own: one disk that fails takes one vote.
  master-1:
    <<: *master
    volumes: ["./masters:/etc/quorumlock:ro", "data-1:/data"]
  master-2:
    <<: *master
    volumes: ["./masters:/etc/quorumlock:ro", "data-2:/data"]
  master-3:
    <<: *master
    volumes: ["./masters:/etc/quorumlock:ro", "data-3:/data"]
  master-4:
    <<: *master
    volumes: ["./masters:/etc/quorumlock:ro", "data-4:/data"]
  master-5:
    <<: *master
    volumes: ["./masters:/etc/quorumlock:ro", "data-5:/data"]

  # For people, who may see more than services do: masters/users.conf.
  quorumlock:
    <<: *client
    profiles: [command]
    environment:
      QUORUMLOCK_MASTERS: "redis://operator:change-me@master-1,redis://operator:change-me@master-2,\
        redis://operator:change-me@master-3,redis://operator:change-me@master-4,\
        redis://operator:change-me@master-5"
      QUORUMLOCK_PREFIX: "locks:"

  worker-a:
    <<: *worker
    command: [a]
  worker-b:
    <<: *worker
    command: [b]

  # Says once a second who holds the lock, and what each master answers.
  watch:
    <<: *worker
    profiles: [faults]
    command: [watch]

volumes:
  data-1:
  data-2:
  data-3:
  data-4:
  data-5:
