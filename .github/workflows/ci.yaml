# Only calls the project's scripts, so that every failure can be repeated in a checkout.
name: CI
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
jobs:
  run:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0  # the tests upgrade from earlier releases
      - uses: ./.github/run
        with:
          command: .ci/run
