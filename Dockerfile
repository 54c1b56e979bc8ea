# Builds an image that runs `ilmenite server`. See docs/install.md.

FROM rust:1.100-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo build --profile dist --locked && strip target/dist/ilmenite

FROM debian:bookworm-slim
# The server needs the CA certificates for object storage, and the health check needs curl.
RUN apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates curl \
    && rm -rf /var/lib/apt/lists/* \
    && groupadd --gid 10001 ilmenite \
    && useradd --uid 10001 --gid ilmenite --home-dir /var/lib/ilmenite --shell /usr/sbin/nologin ilmenite \
    && install -d -o ilmenite -g ilmenite -m 0750 /var/lib/ilmenite
COPY --from=build /src/target/dist/ilmenite /usr/bin/ilmenite

# Set ILMENITE_ROOT_PASSWORD, because root cannot log in from outside the container without a password.
ENV ILMENITE_HOST=0.0.0.0 \
    ILMENITE_STORE=/var/lib/ilmenite/data \
    ILMENITE_SECURE_FILE_PRIV=/var/lib/ilmenite/files
USER 10001:10001
WORKDIR /var/lib/ilmenite
VOLUME /var/lib/ilmenite
EXPOSE 4000 10080
HEALTHCHECK --interval=10s --timeout=5s --start-period=2m \
    CMD ["curl", "--fail", "--silent", "http://127.0.0.1:10080/readyz"]
ENTRYPOINT ["ilmenite"]
CMD ["server"]
