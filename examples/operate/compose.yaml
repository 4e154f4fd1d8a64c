# Three hosts with TLS and tokens, and Prometheus. The first start creates the keys and tokens.
# Run these commands in this folder:
#   docker compose up --wait
#   docker compose run --rm cli health
#   docker compose exec a cat /keys/admin.token    # for https://localhost:7501/, with /keys/ca.pem
#   docker compose run --rm keys                   # renews certificates without a restart
#   docker compose run --rm --entrypoint sh keys   # to edit certs/*.token; then run keys again
#   docker compose down                            # add --volumes to delete data and keys
# To restart or upgrade, go through the hosts one at a time:
#   docker compose run --rm cli member ok-to-stop a --wait 300 &&
#     docker compose up --wait --no-deps --force-recreate a
name: quorate

x-build: &build {context: ../.., dockerfile: examples/operate/Dockerfile}

x-host: &host
  build: *build
  entrypoint:
    - quorate
    - host
    - --data=/data
    - --listen=0.0.0.0:7400
    - --peer=a=a:7400
    - --peer=b=b:7400
    - --peer=c=c:7400
    - --tls-cert=/keys/host.pem
    - --tls-key=/keys/host.key
    - --tls-ca=/keys/ca.pem
    - --admin=0.0.0.0:7501
    - --admin-tls-cert=/keys/host.pem
    - --admin-tls-key=/keys/host.key
    - --admin-token-file=/keys/admin.token
    - --operate-token-file=/keys/operate.token
    - --application-token-file=/keys/application.token
    - --read-token-file=/keys/read.token
  depends_on:
    keys: {condition: service_completed_successfully}
  healthcheck:
    test: >-
      SSL_CERT_FILE=/keys/ca.pem python -c
      "import urllib.request as web; web.urlopen('https://127.0.0.1:7501/readyz')"
    interval: 5s
    start_period: 30s
  restart: unless-stopped
  stop_grace_period: 60s # a graceful stop takes up to 45 s

services:
  keys:
    build: *build
    user: "0"
    working_dir: /keys
    entrypoint: [sh, /keys.sh]
    environment: {OWNER: "7400:7400"}
    network_mode: none
    volumes:
      - ./keys.sh:/keys.sh:ro
      - authority:/keys/certs
      - keys-a:/keys/a
      - keys-b:/keys/b
      - keys-c:/keys/c
      - keys-cli:/keys/cli
      - keys-prometheus:/keys/prometheus
  a:
    <<: *host
    command: [--id=a]
    ports: ["127.0.0.1:7501:7501"]
    volumes: ["data-a:/data", "keys-a:/keys:ro"]
  b:
    <<: *host
    command: [--id=b]
    ports: ["127.0.0.1:7502:7501"]
    volumes: ["data-b:/data", "keys-b:/keys:ro"]
  c:
    <<: *host
    command: [--id=c]
    ports: ["127.0.0.1:7503:7501"]
    volumes: ["data-c:/data", "keys-c:/keys:ro"]
  cli:
    build: *build
    profiles: [cli]
    entrypoint: [sh, -c, 'QUORATE_TOKEN=$$(cat /keys/admin.token) exec quorate "$$@"', quorate]
    environment:
      QUORATE_ADMIN: a:7501,b:7501,c:7501
      QUORATE_CA: /keys/ca.pem
    volumes: ["keys-cli:/keys:ro"]
  prometheus:
    image: prom/prometheus:v3.5.0
    depends_on:
      keys: {condition: service_completed_successfully}
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ./alerts.yml:/etc/prometheus/alerts.yml:ro
      - keys-prometheus:/keys:ro

volumes:
  authority:
  keys-a:
  keys-b:
  keys-c:
  keys-cli:
  keys-prometheus:
  data-a:
  data-b:
  data-c:
