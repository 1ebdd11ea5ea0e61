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
