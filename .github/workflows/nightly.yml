name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_call:
  workflow_dispatch:
permissions:
  contents: read
jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      commands: ${{ steps.list.outputs.commands }}
    steps:
      - uses: actions/checkout@v4
      - id: list
        run: echo "commands=$(.ci/long --list | jq -cnR '["long " + inputs, "search"]')" >>"$GITHUB_OUTPUT"
  check:
    needs: list
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        command: ${{ fromJSON(needs.list.outputs.commands) }}
    steps:
      - uses: actions/checkout@v4
        with:
          # Some suites build earlier releases.
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - run: sudo --preserve-env env "PATH=$PATH" .ci/${{ matrix.command }}
      - if: failure()
        run: sudo chmod -R a+rX target/ci
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs of ${{ matrix.command }}
          path: target/ci
