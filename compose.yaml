# A cluster of three members on one host, for trials. See docs/operations/cluster.md.
#
# Set it up once. A member that starts before its `init` or `join` becomes a separate node.
#   docker compose build
#   docker compose run --rm member1 cluster init --address member1
#   docker compose up --detach --wait member1
#   docker compose exec -T member1 cmtpd cluster invite | docker compose run --rm -T member2 cluster join - --address member2
#   docker compose exec -T member1 cmtpd cluster invite | docker compose run --rm -T member3 cluster join - --address member3
#   docker compose up --detach --wait
#   docker compose exec member1 cmtpd cluster status
#
# Clients use cmtp://127.0.0.1:4441,127.0.0.1:4442,127.0.0.1:4443.
# `docker compose down --volumes` deletes the cluster, with its keys and data.
name: cmtp

x-member: &member
  image: cmtpd
  pull_policy: never
  # With this entry point, `docker compose run` takes any cmtpd command.
  entrypoint: [cmtpd]
  command: serve --config /etc/cmtpd/cmtpd.toml --listen 0.0.0.0:4433 --http 0.0.0.0:9433
  restart: unless-stopped
  stop_grace_period: 75s

services:
  member1:
    <<: *member
    build: {context: ., dockerfile: Containerfile}
    ports: ["127.0.0.1:4441:4433/udp"]
    volumes: ["member1:/var/lib/cmtpd"]
  member2:
    <<: *member
    ports: ["127.0.0.1:4442:4433/udp"]
    volumes: ["member2:/var/lib/cmtpd"]
  member3:
    <<: *member
    ports: ["127.0.0.1:4443:4433/udp"]
    volumes: ["member3:/var/lib/cmtpd"]

volumes:
  member1:
  member2:
  member3:
