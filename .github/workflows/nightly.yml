# Runs `make sim-nightly` on the default branch every night.
name: nightly

on:
  schedule:
    # Not on the hour, when GitHub often delays scheduled runs.
    - cron: "23 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  nightly:
    strategy:
      fail-fast: false
      matrix:
        # Each part takes up to hours, so it gets its own job to stay within GitHub's time limit.
        part: [seeds, tests, vm, arm64, fresh, defects, coverage]
    uses: ./.github/workflows/privileged.yml
    with:
      # The extra packages are for the tests with QEMU and NetBox.
      command: >-
        .ci/run setup && apt-get install --yes --no-install-recommends e2fsprogs qemu-system-x86
        libpq-dev postgresql redis-server &&
        make sim-nightly PARTS=${{ matrix.part }}
