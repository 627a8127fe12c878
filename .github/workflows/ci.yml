name: CI

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  check:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container:
      image: golang:1.27-bookworm
      options: --init --shm-size=1g # the tests kill servers, whose children need reaping
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the compatibility tests build the released commits
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: .ci/run

  govulncheck:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    container: golang:1.27-bookworm
    env:
      GOFLAGS: -buildvcs=false
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: make vuln
