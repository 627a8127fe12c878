name: Set up the container
description: Trusts the checkout and installs micromamba, which provides the newer servers of the long tests.

runs:
  using: composite
  steps:
    - run: git config --system --add safe.directory "*" # the test of releases clones the checkout without the global configuration
      shell: bash
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
