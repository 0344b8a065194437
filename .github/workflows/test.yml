# Runs the checks and the quick tests without root, and the quick start on kind.
# A release also runs all of `.ci/run`.
name: test

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  test:
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        # The architectures of the image.
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
        # The oldest and newest versions that pyproject.toml lists.
        python: ["3.11", "3.15"]
    env:
      PYTHON: python${{ matrix.python }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          # The upgrade tests run earlier commits.
          fetch-depth: 0
      - uses: actions/setup-python@a309ff8b426b58ec0e2a45f0f869d46889d02405 # v6.2.0
        with:
          python-version: ${{ matrix.python }}
      # Ubuntu's AppArmor policy denies Chromium the user namespaces that its sandbox needs.
      # The arm64 runner has no Chromium.
      - if: runner.arch == 'X64'
        run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      - run: make check
      - run: make test

  # The runner has Docker, kind, kubectl and Helm.
  quick-start:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Run the commands of docs/quick-start.md for kind
        shell: bash
        run: |
          awk '/^## / { skip = /k3d/ } /^```$/ { code = 0 } code && !skip; /^```sh$/ { code = 1 }' \
            docs/quick-start.md > steps.sh
          bash -euxo pipefail steps.sh | tee output
          grep -x hello output
