"""
Runs a command in a copy of the checkout, on a minimal Debian that has only the README's prerequisites.

CI installs many tools for the end-to-end tests, so it would not otherwise detect a test that has an
undeclared dependency on one of them. Run this module with `make test-fresh`.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import click

from simulations.testbeds import debian

PREREQUISITES = "ca-certificates make python3-venv"

# Use pivot_root rather than chroot, because a process in a chroot cannot create user namespaces.
_ENTER_SCRIPT = f"""
mount --bind "$0" "$0"
cd "$0"
mount -t proc proc proc
mount --rbind /sys sys
mount --rbind /dev dev
cp /etc/hosts /etc/resolv.conf etc/
pivot_root . mnt
umount --lazy /mnt
apt-get update -qq
apt-get install -qq --yes --no-install-recommends {PREREQUISITES} > /dev/null
cd /checkout
"$@"
exit $?
"""


def _copy_checkout(target: Path) -> None:
    """Copies the files that Git tracks into `target`, including their uncommitted changes."""
    tracked = subprocess.run(["git", "ls-files", "-z"], check=True, capture_output=True, text=True).stdout
    for name in tracked.split("\0"):
        if os.path.lexists(name):
            (target / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(name, target / name, follow_symlinks=False)


@click.command(context_settings={"allow_interspersed_args": False})
@click.argument("command", nargs=-1, required=True)
def main(command: tuple[str, ...]) -> None:
    """Run COMMAND as root on a new minimal Debian, and exit with its status."""
    if os.geteuid() != 0 or shutil.which("debootstrap") is None:
        sys.exit("This needs root, and debootstrap: apt-get install debootstrap")
    environ = debian.proxy_variables()
    environ |= {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/root", "DEBIAN_FRONTEND": "noninteractive"}
    with tempfile.TemporaryDirectory() as folder:
        root = Path(folder, "root")
        print(f"Installing Debian {debian.RELEASE} with {PREREQUISITES}", flush=True)
        try:
            debian.bootstrap(debian.RELEASE, root)
        except subprocess.CalledProcessError as error:
            sys.exit(f"{error}\n{error.stdout}{error.stderr}")
        _copy_checkout(root / "checkout")
        # Private namespaces ensure that all mounts and processes are gone before the directory is removed.
        unshare = ["unshare", "--mount", "--propagation=private", "--pid", "--fork", "--kill-child"]
        result = subprocess.run(
            [*unshare, "bash", "-ec", _ENTER_SCRIPT, root, *command], check=False, env=environ
        )
    sys.exit(result.returncode)


if __name__ == "__main__":
    main()
