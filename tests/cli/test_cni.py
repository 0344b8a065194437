"""The commands that install and remove the CNI plugin."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from cni.conflists import STANDARD_PLUGINS, NetworkKind
from cni.install import CONFLIST, overlay_mtu, program_path
from cni.standard_plugins import SOURCES
from weaveipam.cli.cni import cni, explain_unused_conflist
from weaveipam.errors import ConfigError


@pytest.fixture
def place(tmp_path: Path) -> Path:
    """The parent of the runtime's two directories."""
    try:
        program_path()
    except ConfigError as error:
        pytest.skip(str(error))
    (tmp_path / "net.d").mkdir()
    return tmp_path


def run(place: Path, command: str, *words: str) -> Result:
    """Runs a command that must succeed."""
    directories = ("--bin-dir", str(place / "bin"), "--conf-dir", str(place / "net.d"))
    ran = CliRunner().invoke(cni, [command, *directories, *words])
    assert 0 == ran.exit_code
    return ran


@pytest.mark.parametrize(
    ("other", "said"),
    [
        ("05-cilium.conflist", "warning: container runtimes use {}/05-cilium.conflist, not {}/10-weaveipam"),
        ("87-podman.conflist", "now use {}/10-weaveipam.conflist instead of 87-podman.conflist"),
        ("05-cilium.conflist.bak", ""),
    ],
)
def test_another_configuration_is_a_warning(place: Path, other: str, said: str) -> None:
    """Another CNI configuration causes a warning that says which of the two the runtime uses."""
    directory = place / "net.d"
    (directory / other).write_text("{}")
    ran = run(place, "install")

    assert [f"{place}/bin/weaveipam", f"{directory}/10-weaveipam.conflist"] == ran.stdout.splitlines()
    assert said.format(directory, directory) in ran.stderr
    assert bool(said) == bool(ran.stderr)


def test_uninstall_lists_the_files(place: Path) -> None:
    """Uninstalling lists the removed files, and the kept files with the reason."""
    run(place, "install")
    removed = [f"removed {place}/net.d/10-weaveipam.conflist", f"removed {place}/bin/weaveipam"]
    assert removed == run(place, "uninstall").stdout.splitlines()
    assert f"there is nothing to remove in {place}/bin and {place}/net.d\n" == run(place, "uninstall").stderr

    run(place, "install")
    (place / "net.d" / "10-weaveipam.conflist").write_text("mine")
    kept = run(place, "uninstall")
    assert (
        f"kept {place}/net.d/10-weaveipam.conflist: it was edited manually. To remove it, use --force\n"
        == kept.stderr
    )
    assert removed[:1] == run(place, "uninstall", "--force").stdout.splitlines()


def test_an_upgrade_keeps_the_settings(place: Path) -> None:
    """Without options, a repeated command keeps the configuration. --force writes the default one."""
    config = place / "net.d" / "10-weaveipam.conflist"
    run(place, "install", "--pool", "blue", "--mtu", "1400", "--socket", "/run/x/api.sock")
    before = config.read_text()
    assert f"{config}" in run(place, "install").stdout.splitlines()
    assert before == config.read_text()

    run(place, "install", "--socket", "/run/y/api.sock")
    assert before.replace("/run/x/", "/run/y/") == config.read_text()
    run(place, "install", "--force")
    assert "blue" not in config.read_text()


def test_one_option_changes_one_setting(place: Path) -> None:
    """
    A new MTU or other pools do not turn a routed network into a bridge.

    `--network` starts from scratch.
    """
    (place / "bin").mkdir()
    for plugin in ("loopback", "portmap", "ptp"):
        (place / "bin" / plugin).touch()

    def installed(*options: str) -> tuple[str, int, list[str] | None]:
        run(place, "install", *options)
        main = json.loads((place / "net.d" / "10-weaveipam.conflist").read_text())["plugins"][0]
        return main["type"], main["mtu"], main["ipam"].get("pools")

    installed("--network", "veth", "--pool", "blue")
    assert ("weaveipam-veth", 1300, ["blue"]) == installed("--mtu", "1300")
    assert ("weaveipam-veth", 1300, ["red"]) == installed("--pool", "red")
    assert ("ptp", 1400, None) == installed("--network", "routed", "--mtu", "1400")


def test_a_directory_that_cannot_be_written(place: Path) -> None:
    """The error has the directory, the reason, and the option for another one."""
    (place / "file").touch()
    for option, words in (("--bin-dir", ()), ("--conf-dir", ("--bin-dir", f"{place}/bin"))):
        ran = CliRunner().invoke(cni, ["install", option, f"{place}/file", *words])
        assert 1 == ran.exit_code
        assert f"{place}/file: it is not a directory. " in ran.stderr
        assert ran.stderr.endswith(f"specify it with {option}\n")


def test_a_network_of_routes(place: Path) -> None:
    """The command provides plugins and an MTU. With --no-conflist it writes no configuration."""
    if not any((source / "ptp").is_file() for source in SOURCES):
        pytest.skip("the standard CNI plugins are missing")
    programs = [f"{place}/bin/{name}" for name in ("weaveipam", "loopback", "portmap", "ptp")]
    assert programs == run(place, "install", "--network", "routed", "--no-conflist").stdout.splitlines()

    config = f"{place}/net.d/10-weaveipam.conflist"
    ran = run(place, "install", "--network", "routed", "--pool", "pods")
    assert [*programs, config] == ran.stdout.splitlines()
    ptp = json.loads(Path(config).read_text())["plugins"][0]
    assert ("ptp", overlay_mtu(), ["pods"]) == (ptp["type"], ptp["mtu"], ptp["ipam"]["pools"])
    run(place, "install", "--network", "routed", "--mtu", "1400")
    assert json.loads(Path(config).read_text())["plugins"][0]["mtu"] == 1400


def test_the_main_plugin_is_a_second_copy(place: Path) -> None:
    """
    The main plugin is a second copy of the binary, whose configuration replaces that of `routed`.

    Each later install updates the copy, and uninstall removes it.
    """
    if not any((source / "ptp").is_file() for source in SOURCES):
        pytest.skip("the standard CNI plugins are missing")
    main, config = place / "bin" / "weaveipam-veth", place / "net.d" / CONFLIST
    run(place, "install", "--network", "routed")
    run(place, "install", "--network", "veth")
    run(place, "install")
    document = json.loads(config.read_text())
    assert [("weaveipam-veth", overlay_mtu())] == [(one["type"], one["mtu"]) for one in document["plugins"]]
    assert ("0.4.0", None) == (document["cniVersion"], document.get("cniVersions"))

    main.write_text("of an earlier release")
    run(place, "install", "--network", "routed")
    assert program_path().read_bytes() == main.read_bytes()
    run(place, "uninstall")
    assert [] == [*main.parent.iterdir(), *config.parent.iterdir()]


def test_cni_1_1_0_is_offered_on_request(place: Path) -> None:
    """CNI 1.1.0 is offered on request, only by the main plugin, and an upgrade keeps that choice."""
    for name in STANDARD_PLUGINS[NetworkKind.VETH]:
        (place / "bin").mkdir(exist_ok=True)
        (place / "bin" / name).touch()

    def offered(*words: str) -> object:
        run(place, "install", *words)
        return json.loads((place / "net.d" / CONFLIST).read_text()).get("cniVersions")

    assert ["0.4.0", "1.0.0", "1.1.0"] == offered("--network=veth", "--cni-version=1.1.0") == offered()
    assert offered("--cni-version=0.4.0") is None
    directories = (f"--bin-dir={place}/bin", f"--conf-dir={place}/net.d")
    ran = CliRunner().invoke(cni, ["install", *directories, "--network=routed", "--cni-version=1.1.0"])
    assert (2, True) == (ran.exit_code, "needs --network veth" in ran.stderr)


@pytest.mark.parametrize(
    ("files", "is_unused"),
    [
        ({CONFLIST: "", "10-calico.conflist": '{"type": "calico"}'}, True),
        ({CONFLIST: "", "87-podman.conflist": "", "calico-kubeconfig": ""}, False),
        ({CONFLIST: "", "00-multus.conf": '{"type": "multus-shim"}'}, False),
        ({CONFLIST: "", "05-own.conflist": '{"ipam": {"type": "weaveipam"}}'}, False),
        ({"10-calico.conflist": '{"type": "calico"}'}, False),
    ],
)
def test_only_a_file_that_hides_ours_is_named(
    files: dict[str, str], tmp_path: Path, *, is_unused: bool
) -> None:
    """
    A configuration file is reported only if it hides ours and does not call weaveipam itself.

    Nothing is reported on a host where ours was not installed.
    """
    for name, text in files.items():
        (tmp_path / name).write_text(text)

    problem = explain_unused_conflist(tmp_path)
    assert is_unused == (problem is not None)
    assert problem is None or "mv 10-calico.conflist" in problem.steps[-1]


def test_whereabouts_is_replaced_only_on_request(place: Path) -> None:
    """Our copy is upgraded and uninstalled with the plugin, and the real binary is left alone."""
    binary, ours = place / "bin/whereabouts", program_path().read_bytes()
    binary.parent.mkdir()
    binary.write_bytes(b"real")
    run(place, "install")
    run(place, "uninstall", "--force")
    assert b"real" == binary.read_bytes()

    assert str(binary) in run(place, "install", "--replace-whereabouts").stdout
    assert ours == binary.read_bytes()
    binary.write_bytes(ours + b"of an earlier release")
    run(place, "install")
    assert ours == binary.read_bytes()
    run(place, "uninstall")
    assert [] == list(binary.parent.iterdir())


@pytest.mark.parametrize("link", ["symlink_to", "hardlink_to"])
@pytest.mark.parametrize("is_repaired_first", [True, False])
def test_a_rollback_to_whereabouts_leaves_both_binaries(
    place: Path, link: str, *, is_repaired_first: bool
) -> None:
    """A hand-made link becomes a file, even if the installer of whereabouts has written through it."""
    binary, ours = place / "bin/whereabouts", place / "bin/weaveipam"
    run(place, "install")
    getattr(binary, link)(ours)
    if is_repaired_first:
        run(place, "install", "--replace-whereabouts")
    binary.write_bytes(b"real")
    if not is_repaired_first:
        run(place, "install")
    assert (b"real", program_path().read_bytes()) == (binary.read_bytes(), ours.read_bytes())
