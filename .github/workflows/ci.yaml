# Only calls the project's scripts, so that every failure can be repeated in a checkout.
name: CI
on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * 1"
permissions:
  contents: read
jobs:
  run:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        include:
          - {python: "3.11", command: .ci/run}
          - {python: "3.15", command: "scripts/test --all -m 'not exhaustive'"}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0  # the tests upgrade from earlier releases
      - uses: actions/setup-python@v6
        with:
          # The last one is the default. scripts/test-elsewhere needs another.
          python-version: |
            3.14
            ${{ matrix.python }}
      - run: ${{ github.event_name == 'schedule' && 'scripts/soak newest' || matrix.command }}
