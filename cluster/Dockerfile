# docker build --tag lineate:VERSION --build-arg BUILD_COMMIT=$(git rev-parse HEAD) --file cluster/Dockerfile .
#
# The Helm chart expects the VERSION in Chart.yaml. For warehouses and Iceberg, add `--target python`, and name the packages of your drivers
# with `--build-arg DRIVERS="pymysql trino"`.

FROM rust:1.100-slim-trixie AS build
# Without it, the components that rust-toolchain.toml lists for development would be installed.
ENV RUSTUP_TOOLCHAIN=1.100.1
# For the client of Kafka, and the OpenSSL that is compiled into it. Python collects the licences.
RUN apt-get update && apt-get install --yes --no-install-recommends g++ make perl python3
WORKDIR /src
COPY . .
# For `lineate --version`, since the checkout is copied without `.git`.
ARG BUILD_COMMIT
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/src/target \
    python3 python/third_party.py /LICENSE-THIRD-PARTY.txt \
    && cargo build --release --locked --package lineate --features vendored-openssl && cp target/release/lineate /usr/local/bin/

FROM debian:trixie-slim AS server
# Object stores and the addresses of alerts are verified with the roots of the system, and this image has none.
# The Jobs of the Helm chart need curl and jq.
RUN apt-get update && apt-get install --yes --no-install-recommends ca-certificates curl jq && rm -rf /var/lib/apt/lists/*
COPY --from=build /usr/local/bin/lineate /usr/local/bin/
COPY --from=build /src/LICENSE /LICENSE-THIRD-PARTY.txt /usr/share/doc/lineate/
RUN useradd --system --uid 10001 --user-group --no-create-home lineate \
    && install --directory --owner=lineate --group=lineate --mode=700 /var/lib/lineate
# A number, so that Kubernetes can tell that it is not root.
USER 10001:10001
VOLUME /var/lib/lineate
# For clients, and for the other nodes of a cluster.
EXPOSE 7401 7402
# With TLS or another port, set LINEATE_TLS_CA or LINEATE_ADDR for the container.
HEALTHCHECK --interval=10s --start-period=10m CMD ["lineate", "health"]
ENTRYPOINT ["lineate"]
CMD ["serve", "--data-dir", "/var/lib/lineate", "--listen", "0.0.0.0:7401", "--insecure"]

FROM server AS python
USER 0
RUN apt-get update && apt-get install --yes --no-install-recommends python3-venv && rm -rf /var/lib/apt/lists/*
ARG DRIVERS
# With LINEATE_BIN, pip compiles nothing.
RUN --mount=type=bind,from=build,source=/src,target=/src,rw \
    python3 -m venv /opt/lineate \
    && LINEATE_BIN=/usr/local/bin/lineate /opt/lineate/bin/pip install --no-cache-dir '/src/python[sql,iceberg]' $DRIVERS
ENV LINEATE_PYTHON=/opt/lineate/bin/python
USER 10001:10001

# The last stage is the default target.
FROM server
