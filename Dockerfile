# Both targets make the same image FROM scratch: one static program that is kv-server and kv-client, and empty folders for data and keys.
#   runtime   (default) builds the programs in a container
#   prebuilt  takes the programs that `.ci/static` built outside, and needs no registry:
#             KV_BUILD_TARGET=prebuilt docker-compose up -d --build
# The classic builder builds every stage up to its target. So `prebuilt` stands first, where it pulls nothing, and its patterns
# match nothing in a checkout without those programs: a stage without them is no error.
FROM scratch AS prebuilt
COPY LICENSE-MIT target/docker/bi[n] /
COPY --chown=65532:65532 LICENSE-MIT target/docker/volume[s] /
USER 65532:65532
ENTRYPOINT ["/kv-server"]

FROM rust:1.95-bookworm AS build
LABEL stage=kv-build
WORKDIR /src
COPY . .
# The Cargo profile. `quick` builds sooner, and makes a slower program.
ARG KV_BUILD_PROFILE=lto
RUN .ci/static

FROM scratch AS runtime
COPY --from=build /src/LICENSE-MIT /src/target/docker/bin /
COPY --from=build --chown=65532:65532 /src/target/docker/volumes /
USER 65532:65532
ENTRYPOINT ["/kv-server"]
