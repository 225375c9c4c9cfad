# The image of all roles, for linux/amd64 and linux/arm64: docker build --tag REGISTRY/tidewater:TAG .
# It has no shell, package manager or root user. See deploy/packages/README.md.

# The image takes its libraries from BASE, whose glibc must be at least as new as BUILDER's.
ARG BUILDER=docker.io/library/rust:1.95.0-bookworm
ARG BASE=docker.io/library/debian:bookworm

FROM ${BUILDER} AS compiler
WORKDIR /source
COPY . .
RUN deploy/packages/build /programs && rm -rf target

# For archives and packages: --target programs --output dist/programs
FROM scratch AS programs
COPY --from=compiler /programs/ /

FROM ${BASE} AS files
# `--build-context compiler=dist` takes dist/programs instead of compiling.
COPY --from=compiler /programs/ /programs/
COPY deploy/packages/image-root /
RUN /image-root /programs /image

FROM scratch
COPY --from=files /image/ /
LABEL org.opencontainers.image.title="Tidewater" org.opencontainers.image.licenses="Apache-2.0"
ENV PATH=/usr/bin
USER 65532:65532
WORKDIR /
ENTRYPOINT ["/usr/bin/tidewater"]
