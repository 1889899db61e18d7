# Three JetStream servers for development, on localhost:4222 to 4224. They have no logins.
name: myelin

x-server: &server
  build: { context: ../.., target: broker }
  entrypoint:
    - /myelin
    - --jetstream
    - --store_dir=/data
    - --http_port=8222
    - --cluster_name=local
    - --cluster=nats://0.0.0.0:6222
    - --routes=nats://n1:6222,nats://n2:6222,nats://n3:6222
    # Clients on the host may be unable to reach the containers' own addresses.
    - --no_advertise
  healthcheck:
    test: [CMD, /myelin, healthcheck]
    interval: 5s
    start_period: 1m
  restart: unless-stopped
  stop_grace_period: 1m

services:
  n1:
    <<: *server
    command: [--name=n1]
    ports: ["127.0.0.1:4222:4222", "127.0.0.1:8222:8222"]
    volumes: ["n1:/data"]
  n2:
    <<: *server
    command: [--name=n2]
    ports: ["127.0.0.1:4223:4222", "127.0.0.1:8223:8222"]
    volumes: ["n2:/data"]
  n3:
    <<: *server
    command: [--name=n3]
    ports: ["127.0.0.1:4224:4222", "127.0.0.1:8224:8222"]
    volumes: ["n3:/data"]

volumes: { n1: {}, n2: {}, n3: {} }
