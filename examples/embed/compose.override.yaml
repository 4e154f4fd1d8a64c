# Runs service.py in place of `quorate host`. Run these commands in this folder:
#   export COMPOSE_FILE=../operate/compose.yaml:compose.override.yaml
#   docker compose up --wait
#   curl localhost:8081/report
name: shop

x-environment: &environment
  PEERS: a=a:7400,b=b:7400,c=c:7400
  KEYS: /keys
  DATA: /data
  HTTP: 0.0.0.0:8080

x-service: &service
  build: {target: service}
  entrypoint: [python, /app/service.py]
  command: []
  healthcheck:
    test: python -c "import socket; socket.create_connection(('127.0.0.1', 8080))"

services:
  a:
    <<: *service
    environment: {<<: *environment, HOST_ID: a}
    ports: ["127.0.0.1:8081:8080"]
  b:
    <<: *service
    environment: {<<: *environment, HOST_ID: b}
    ports: ["127.0.0.1:8082:8080"]
  c:
    <<: *service
    environment: {<<: *environment, HOST_ID: c}
    ports: ["127.0.0.1:8083:8080"]
