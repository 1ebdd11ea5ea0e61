name: gate
on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
permissions:
  contents: read
jobs:
  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/setup
      # Namespaces, mounts and firewall rules need root.
      - run: sudo --preserve-env env "PATH=$PATH" .ci/run
      - if: failure()
        run: sudo chmod -R a+rX target/ci
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs
          path: target/ci
  macos:
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/setup
      - run: cargo test --workspace --locked --no-fail-fast
      - run: target/debug/jepsen-tests run --nodes 3 --faults partition,kill --time 30s --seed 1 --out target/ci/partitions
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs of macOS
          path: target/ci
