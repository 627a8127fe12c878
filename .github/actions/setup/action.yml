name: Set up the container
description: Trusts the checkout and installs micromamba, which provides the newer servers of the long tests.

runs:
  using: composite
  steps:
    - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      shell: bash
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
