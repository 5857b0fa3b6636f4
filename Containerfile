# Builds a node image from the Debian packages:
#   podman build --format docker --tag cmtpd .            (docker build --file Containerfile --tag cmtpd .)
#   podman run --detach --name node --stop-timeout 75 --publish 4433:4433/udp --volume cmtpd:/var/lib/cmtpd cmtpd
#   podman exec node cmtpd did
# Without --format docker, Podman drops the health check. The stop timeout lets the node finish its requests.
# Options after the image's name override those of ENTRYPOINT. To let other containers reach /metrics, add --http 0.0.0.0:9433.
FROM docker.io/library/rust:1.95-bookworm AS build
COPY . /cmtp
RUN /cmtp/cmtp-server/packaging/build debian

FROM docker.io/library/debian:bookworm-slim
# Fixed ids, for Kubernetes' runAsNonRoot. They are the ones that adduser picks here, so existing volumes keep their owner.
RUN groupadd --system --gid 101 cmtpd && \
    useradd --system --uid 100 --gid 101 --home-dir /var/lib/cmtpd --shell /usr/sbin/nologin cmtpd
RUN --mount=type=bind,from=build,source=/cmtp/target/package,target=/packages \
    apt-get update && apt-get install --yes /packages/*.deb && rm -rf /var/lib/apt/lists/*
# The package limits this directory to the group cmtpd, but a platform may choose any user and group.
RUN chmod 755 /etc/cmtpd
USER 100:101
ENV CMTPD_DATA=/var/lib/cmtpd
VOLUME /var/lib/cmtpd
EXPOSE 4433/udp
ENTRYPOINT ["cmtpd", "serve", "--config", "/etc/cmtpd/cmtpd.toml", "--listen", "0.0.0.0:4433", "--http", "127.0.0.1:9433"]
# Rebuilding the index takes about a minute for each million entries.
HEALTHCHECK --start-period=30m CMD ["bash", "-c", "exec 3<>/dev/tcp/127.0.0.1/9433 && printf 'GET /healthz HTTP/1.0\\r\\nHost: localhost\\r\\n\\r\\n' >&3 && head -1 <&3 | grep -q ' 200 '"]
