# Runs a command as root on Debian, where `.ci/run` can install all that the end-to-end tests need.
# The release and nightly workflows call this one.
name: privileged

on:
  workflow_call:
    inputs:
      command:
        description: The shell command to run in the checkout.
        type: string
        required: true

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-24.04
    # GitHub cancels a job after 6 hours.
    timeout-minutes: 350
    # Ubuntu's packages would conflict with the runner's own Docker, and the tests expect a Debian mirror.
    container:
      # Debian 12 with Git and a C compiler.
      image: buildpack-deps:bookworm
      # The tests create namespaces and cgroups, and --init reaps the processes that they orphan.
      options: --privileged --cgroupns=host --init
      # The tests' containerd and dockerd keep their data in /tmp, and overlayfs cannot be nested.
      volumes: [/tmp]
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          # The upgrade tests run earlier commits.
          fetch-depth: 0
      # Git rejects the checkout otherwise, because it belongs to the runner's user instead of root.
      - run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      # `make kubernetes` needs micromamba.
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          init-shell: none
      - name: Run ${{ inputs.command }}
        env:
          COMMAND: ${{ inputs.command }}
        run: bash -ec "$COMMAND"
