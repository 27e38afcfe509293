# The command quorumlock on a small Debian. Build it in the repository's root:
#
#   docker build -f docker/Dockerfile -t quorumlock .
#
# To have it in an image of your own: COPY --from=quorumlock /usr/local/bin/quorumlock /usr/local/bin/
# That binary needs glibc. On Alpine, copy the static command instead: see docs/platforms.md.
ARG RUST=rust:1.100-slim-trixie
FROM ${RUST} AS build
WORKDIR /build
COPY . .
RUN cargo build --release --locked --package quorumlock-cli

FROM debian:trixie-slim
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /build/target/release/quorumlock /usr/local/bin/
# Nobody in particular: it needs no files, no port and no right.
USER 65532:65532
ENTRYPOINT ["quorumlock"]
