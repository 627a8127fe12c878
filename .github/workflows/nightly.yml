name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  check:
    name: ${{ matrix.name }}
    runs-on: ubuntu-latest
    timeout-minutes: 180
    container:
      image: golang:1.27-bookworm
      options: --init --shm-size=1g
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: long tests
            command: make test-long
          - name: linters
            command: make lint
          - name: simulation
            command: make simulate FOR=1800
          - name: fault injection
            command: make proof
          - name: mutants
            command: make mutants
          - name: govulncheck
            command: make vuln
          # Users can have versions that appeared after the last update.
          - name: newest dependencies
            command: |
              export GOTOOLCHAIN=auto
              for module in . $(dirname invalidation/*/go.mod); do go get -C "$module" -t -u ./...; done
              .ci/each go mod tidy
              make test-all
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: ${{ matrix.command }}
