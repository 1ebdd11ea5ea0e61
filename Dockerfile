# Two targets make the same image FROM scratch: one static program that is kv-server and kv-client, and empty folders for data, keys and /tmp.
#   runtime   (default) builds the programs in a container
#   prebuilt  takes the programs that `.ci/static` built outside, and needs no registry:
#             KV_BUILD_TARGET=prebuilt docker compose up -d --build
# `kubeadm` and `kubeadm-prebuilt` take the place of etcd's image: the program is also `etcd` in PATH, and runs as root, who owns
# the certificates and the data on a control plane. docs/guides/kubeadm.md says which tag they need.
# `runtime-tests` and `prebuilt-tests` have only jepsen-tests, for the service `tests`.
# The classic builder builds every stage up to its target. So `prebuilt` stands first, where it pulls nothing, and its patterns
# match nothing in a checkout without those programs: a stage without them is no error.
FROM scratch AS prebuilt
COPY LICENSE-MIT target/docker/bi[n] /
COPY --chown=65532:65532 LICENSE-MIT target/docker/volume[s] /
USER 65532:65532
ENTRYPOINT ["/kv-server"]

FROM scratch AS prebuilt-tests
COPY LICENSE-MIT target/docker/test[s] /
ENTRYPOINT ["/jepsen-tests"]

FROM scratch AS kubeadm-prebuilt
COPY LICENSE-MIT target/docker/bi[n] target/docker/etc[d] /
ENV PATH=/usr/local/bin:/
CMD ["etcd"]

# The stored profile fits only this patch release of the compiler (CONTRIBUTING.md).
FROM rust:1.100.1-bookworm AS sources
LABEL stage=kv-build
WORKDIR /src
COPY Cargo.toml Cargo.lock LICENSE-MIT ./
COPY .cargo .cargo
COPY .ci .ci
COPY rpc-core rpc-core
COPY raft-node raft-node
COPY kv-client kv-client
COPY kv-server kv-server
COPY jepsen-tests jepsen-tests
RUN .ci/skeleton /skeleton

FROM rust:1.100.1-bookworm AS build
LABEL stage=kv-build
WORKDIR /src
# The Cargo profile. docker-compose.yml chooses `quick`, which builds sooner. It runs slower, unless the stored profile fits (x86-64).
ARG KV_BUILD_PROFILE=lto
# The skeleton changes only with the manifests, so this layer keeps the dependencies.
COPY --from=sources /skeleton .
RUN .ci/static
COPY --from=sources /src .
RUN .ci/skeleton --replaced && .ci/static

FROM scratch AS kubeadm
COPY --from=build /src/LICENSE-MIT /src/target/docker/bin /src/target/docker/etcd /
ENV PATH=/usr/local/bin:/
CMD ["etcd"]

FROM scratch AS runtime
COPY --from=build /src/LICENSE-MIT /src/target/docker/bin /
COPY --from=build --chown=65532:65532 /src/target/docker/volumes /
USER 65532:65532
ENTRYPOINT ["/kv-server"]

FROM build AS build-tests
# The classic builder does not pass an argument on to the next stage.
ARG KV_BUILD_PROFILE=lto
RUN KV_BUILD_TESTS=true .ci/static

FROM scratch AS runtime-tests
COPY --from=build-tests /src/LICENSE-MIT /src/target/docker/tests /
ENTRYPOINT ["/jepsen-tests"]

# The last stage is the default target.
FROM runtime
