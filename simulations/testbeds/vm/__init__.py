"""
A virtual machine with Debian's stock kernel, for the tests that network namespaces cannot run.

`image` builds its disk, and `machine` boots it in QEMU. `make test-vm` runs the tests.
"""
