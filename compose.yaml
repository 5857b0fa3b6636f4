# A cluster of three members on one host, for trials. See docs/operations/cluster.md.
#
#   docker compose up --build --detach --wait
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
  command: serve --config /etc/cmtpd/cmtpd.toml --listen 0.0.0.0:4433 --http 0.0.0.0:9433 --members member1,member2,member3 --join-secret-file /run/cmtpd/join.secret
  depends_on:
    secret: {condition: service_completed_successfully}
  restart: unless-stopped
  stop_grace_period: 75s

services:
  # Creates the join secret at the first start. Mounted at this path, a new volume belongs to the image's user.
  secret:
    image: cmtpd
    build: {context: ., dockerfile: Containerfile}
    entrypoint:
      - sh
      - -c
      - umask 077; test -s /var/lib/cmtpd/join.secret || head -c 32 /dev/urandom | base64 >/var/lib/cmtpd/join.secret
    healthcheck: {disable: true}
    volumes: ["secret:/var/lib/cmtpd"]
  member1:
    <<: *member
    environment: [CMTPD_MEMBER_ADDRESS=member1]
    ports: ["127.0.0.1:4441:4433/udp"]
    volumes: ["member1:/var/lib/cmtpd", "secret:/run/cmtpd:ro"]
  member2:
    <<: *member
    environment: [CMTPD_MEMBER_ADDRESS=member2]
    ports: ["127.0.0.1:4442:4433/udp"]
    volumes: ["member2:/var/lib/cmtpd", "secret:/run/cmtpd:ro"]
  member3:
    <<: *member
    environment: [CMTPD_MEMBER_ADDRESS=member3]
    ports: ["127.0.0.1:4443:4433/udp"]
    volumes: ["member3:/var/lib/cmtpd", "secret:/run/cmtpd:ro"]

volumes:
  secret:
  member1:
  member2:
  member3:
