# A tag such as v0.1.1 makes a draft release with archives, Debian packages, the chart, and the image for `docker load`.
# If the repository has the variables REGISTRY and IMAGE, and the secrets REGISTRY_USER and REGISTRY_PASSWORD, the image is
# also pushed to REGISTRY/IMAGE.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  gate:
    uses: ./.github/workflows/gate.yml
  nightly:
    uses: ./.github/workflows/nightly.yml
  release:
    needs: [gate, nightly]
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/setup
      - name: The tag names the version of the programs and the chart
        run: |
          version=${GITHUB_REF_NAME#v}
          grep -Fx "version = \"$version\"" Cargo.toml
          grep -Fx "appVersion: $version" kv-server/chart/Chart.yaml
          echo "VERSION=$version" >>"$GITHUB_ENV"
      - name: Archives and packages
        run: |
          sudo apt-get update
          sudo apt-get install --yes musl-tools
          .ci/package
          .ci/static aarch64
          .ci/package target/static/aarch64 aarch64
      - name: Image and chart
        run: |
          docker build --target prebuilt --tag "kv:$VERSION" .
          docker run --rm "kv:$VERSION" version
          docker save --output "target/package/kv-$VERSION-image-amd64.tar" "kv:$VERSION"
          etcd=etcd:$(target/docker/bin/kv-server etcd --version | awk 'NR == 1 {print $3}')-kv.$VERSION
          docker build --target kubeadm-prebuilt --tag "$etcd" .
          docker run --rm "$etcd" etcd --version
          docker save --output "target/package/kv-$VERSION-kubeadm-image-amd64.tar" "$etcd"
          helm package kv-server/chart --destination target/package
      - name: Draft the release
        env:
          GH_TOKEN: ${{ github.token }}
        working-directory: target/package
        run: |
          sha256sum kv* >SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes 'See CHANGELOG.md.' ./*
      - name: Push the image
        if: vars.REGISTRY != ''
        env:
          REGISTRY: ${{ vars.REGISTRY }}
          IMAGE: ${{ vars.IMAGE }}
          REGISTRY_USER: ${{ secrets.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
          docker login "$REGISTRY" --username "$REGISTRY_USER" --password-stdin <<<"$REGISTRY_PASSWORD"
          docker tag "kv:$VERSION" "$REGISTRY/$IMAGE:$VERSION"
          docker push "$REGISTRY/$IMAGE:$VERSION"
