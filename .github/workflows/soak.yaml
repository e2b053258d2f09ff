# Each part of `scripts/soak all`, and the tests with the newest dependencies and the newest Python.
name: Soak
on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  run:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11"]
        soak:
          - all simulations
          - all broker
          - all cluster
          - all manual
          - all toolchains
          - all others
          - all planned-events
          - all failures
          - all sites
          - all properties
          - all pythons
          - all lowest-versions
          - all timing
          - newest
        include:
          - {python: "3.15", soak: newest}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0  # the tests upgrade from earlier releases
      - uses: ./.github/run
        with:
          python: ${{ matrix.python }}
          command: scripts/install-system-tools && scripts/soak ${{ matrix.soak }}
