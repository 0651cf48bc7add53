# One image for every role: the static binary, two folders to mount over, nothing else.
#
#   docker build .                               builds the binary inside, with packaging/pgo.sh
#   docker build --build-arg PROFILE=release .   builds it once with this Cargo profile
#   docker build --target prebuilt .             takes the one in dist/image/ (see packaging/image.sh)
#
# Plain instructions only, so that the classic builder and BuildKit give the same image.
ARG BASE=rust:1.100-trixie

# What both images have in common. The user has a number, because there is no passwd file.
FROM scratch AS runtime
LABEL org.opencontainers.image.title="tradewind" \
      org.opencontainers.image.licenses="Apache-2.0"
USER 65532:65532
# With this PATH, `docker exec CONTAINER tradewind status` finds the binary.
ENV PATH=/ TRADEWIND_DATA=/data
EXPOSE 8080 7500 7400 7401
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=5s --timeout=3s --start-period=10s --retries=3 \
    CMD ["/tradewind", "healthcheck"]
ENTRYPOINT ["/tradewind"]

# Two folders: what belongs to the user, so that volumes mounted there do, too; then what belongs
# to root, so that the process cannot replace its own binary.
#
# The patterns let this stage pass where dist/image/ is not there: the classic builder runs every
# stage on the way to the last one.
FROM runtime AS prebuilt
COPY --chown=65532:65532 LICENSE dist/image/use[r] /
COPY LICENSE dist/image/roo[t] /

FROM ${BASE} AS build
ARG PROFILE=pgo
# The build context has no .git, so this names the commit for `tradewind --version`.
ARG TRADEWIND_COMMIT=
WORKDIR /src
COPY . .
RUN set -eu; \
    if [ "$PROFILE" = pgo ]; then \
        if command -v rustup; then rustup component add llvm-tools; fi; \
        binary=$(packaging/pgo.sh); \
    else \
        triple=$(rustc -vV | sed -n 's/^host: //p'); \
        RUSTFLAGS='-C target-feature=+crt-static' \
            cargo build --locked --profile "$PROFILE" --target "$triple" --package tradewind; \
        binary=target/$triple/$PROFILE/tradewind; \
    fi; \
    mkdir -p /image/root /image/user/data /image/user/run/tradewind; \
    cp LICENSE "$binary" /image/root/

FROM runtime
COPY --from=build --chown=65532:65532 /image/user /
COPY --from=build /image/root /
