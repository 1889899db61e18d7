# Three images over one build: `docker build --target broker -t myelin/broker:dev .`, and the same with broker-root
# and operator.
# `make image` writes the same images without a container engine.

FROM rust:1.100-bookworm AS build
WORKDIR /src
COPY . .
# Shown by --version.
ARG MYELIN_COMMIT
# With an explicit --target, RUSTFLAGS does not apply to build scripts and proc macros.
RUN host=$(rustc -vV | sed -n 's/^host: //p') \
 && RUSTFLAGS="-C target-feature=+crt-static -C link-arg=-Wl,-z,pack-relative-relocs" \
    cargo build --profile release-lto --locked --target "$host" -p broker -p operator \
 && mkdir /out \
 && cp "target/$host/release-lto/myelin" "target/$host/release-lto/myelin-operator" /out/ \
 && mkdir /licenses && cp LICENSE /licenses/ \
 && testing/packaging/licenses.sh > /licenses/THIRD-PARTY-LICENSES
# Charts and compose files written for the nats image expect these directories and the name nats-server.
RUN mkdir -p /layout/usr/local/bin \
 && mkdir -m 1777 /layout/tmp /layout/data \
 && ln -s /myelin /layout/usr/local/bin/nats-server \
 && ln -s /myelin /layout/nats-server

FROM scratch AS base
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /licenses/ /licenses/
ENV PATH=/usr/local/bin:/

FROM base AS broker
COPY --from=build /layout/ /
COPY --from=build /out/myelin /myelin
USER 65532:65532
EXPOSE 4222 6222 8222
ENTRYPOINT ["/myelin"]
CMD ["-m", "8222"]

# For charts and compose files written for the nats image, which runs as root and so needs no fsGroup.
FROM broker AS broker-root
USER 0:0

FROM base AS operator
COPY --from=build /out/myelin-operator /myelin-operator
USER 65532:65532
EXPOSE 9090
ENTRYPOINT ["/myelin-operator"]
