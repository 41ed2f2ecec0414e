# The image of a service's program. Replace `orders` with the name of your binary.
#
# Build it in the directory of your crate, whose Cargo.toml must take quorate from a git URL.
# List `target` and all secrets in .dockerignore.
FROM rust:1.100-trixie AS build
WORKDIR /source
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/usr/local/cargo/git \
    --mount=type=cache,target=/source/target \
    cargo build --release --locked --bin orders && cp target/release/orders /orders

FROM debian:trixie-slim
COPY --from=build /orders /usr/local/bin/orders
# A new volume of Docker takes the owner of its mount point.
RUN install -d -o 1000 -g 1000 /data
USER 1000:1000
# The program handles signals as the first process, so it needs neither a shell nor an init.
ENTRYPOINT ["/usr/local/bin/orders"]
