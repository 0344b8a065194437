"""`weaveipam fill`, with a real daemon."""

from __future__ import annotations

import codecs
import itertools
import json
import re
import shlex
import subprocess
from collections.abc import Iterator
from contextlib import chdir
from pathlib import Path
from typing import Any

import pytest
import yaml
from click.testing import CliRunner, Result

from support.nesting_cases import document
from weaveipam.cli.program import program
from weaveipam.client.sync_transport import Transport

pytestmark = pytest.mark.slow

_NUMBERS = itertools.count()


class Site:
    """The current directory, and a network instance of its own."""

    def __init__(self, socket: Path) -> None:
        self._socket = socket
        self.instance = f"vpc{next(_NUMBERS)}"

    def run(self, *words: str, status: int = 0, typed: bytes | None = None) -> Result:
        """Runs the command, which must end with this status."""
        command = ["--socket", str(self._socket), "fill", *words]
        result = CliRunner().invoke(program, command, input=typed, catch_exceptions=False)
        assert result.exit_code == status, result.output
        return result

    def rows(self, *words: str, status: int = 0) -> dict[str, dict[str, Any]]:
        """The result for each name."""
        answer = json.loads(self.run(*words, "-o", "json", status=status).stdout)
        return {row["name"]: row for row in answer["resources"]}

    def plan(self) -> str:
        """The instance, and the network 10.0.1.0/24 with a gateway."""
        labels = {"net": "a", "nephio.org/gateway": "true"}
        spec = {"networkInstance": {"name": self.instance}, "prefix": "10.0.1.1/24", "labels": labels}
        instance = document("NetworkInstance", self.instance, prefixes=[{"prefix": "10.0.0.0/8"}])
        return yaml.safe_dump_all([document("IPPrefix", "net", **spec), instance])

    def claim(self, name: str, **spec: Any) -> str:
        """A claim. By default, it asks for an address of the network."""
        spec = spec or {"selector": {"matchLabels": {"net": "a"}}}
        claim = document("IPClaim", name, networkInstance={"name": self.instance}, **spec)
        del claim["metadata"]["namespace"]
        return yaml.safe_dump(claim)

    def state(self) -> tuple[Any, ...]:
        """The networks, pools and allocations of the daemon."""
        client = Transport(str(self._socket))
        pools = [pool["name"] for pool in client.ask("GET", "/v1/pools")]
        keys = [entry["key"] for entry in client.ask("GET", "/v1/allocations")]
        return client.ask("GET", "/v1/networks"), pools, keys


@pytest.fixture
def site(place: Path, tmp_path: Path) -> Iterator[Site]:
    """An empty directory."""
    with chdir(tmp_path):
        yield Site(place)


def put(name: str, content: str | bytes) -> Path:
    """Writes a file and its directories."""
    path = Path(name)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content.encode() if isinstance(content, str) else content)
    return path


def status_of(name: str) -> Any:
    """The status in a file with one document."""
    return yaml.safe_load(Path(name).read_bytes()).get("status")


def snapshot() -> dict[Path, tuple[bytes, int]]:
    """Content and modification time of all files."""
    return {
        path: (path.read_bytes(), path.stat().st_mtime_ns) for path in Path().rglob("*") if path.is_file()
    }


@pytest.mark.essential("fill")
@pytest.mark.sources
def test_the_example_of_the_manual_works(site: Site) -> None:
    """Each command prints what the page shows."""
    page = (Path(__file__).parents[2] / "docs" / "network-instances.md").read_text()
    files = dict(re.findall(r"^`(\S+\.yaml)` .*?^```yaml\n(.*?)^```", page, re.MULTILINE | re.DOTALL))
    for name in ("plan.yaml", "edge/n3.yaml"):
        put(name, files[name])
    steps = page.partition("```console\n")[2].partition("```")[0].split("$ weaveipam fill ")[1:]
    assert len(steps) == 3
    for step in steps:
        command, _, shown = step.partition("\n")
        assert site.run(*shlex.split(command)).stdout == shown


def test_a_whole_plan_works_in_any_order(site: Site) -> None:
    """A plan is filled even if claims come before it, and a second run changes no byte or timestamp."""
    put("a/1.yaml", site.claim("selecting", selector={"matchLabels": {"interface": "n3"}}))
    put("a/2.yaml", site.claim("dynamic"))
    put("a/3.yaml", site.claim("static", prefix="10.0.1.10/24", labels={"interface": "n3"}))
    put("a/4.yaml", site.claim("pool", kind="pool", createPrefix=True, prefixLength=16))
    put("z/plan.yaml", site.plan())

    site.run(".")

    assert status_of("a/1.yaml") == status_of("a/3.yaml") == {"prefix": "10.0.1.10/24", "gateway": "10.0.1.1"}
    assert re.fullmatch(r"10\.0\.1\.(?!1/|10/)\d+/24", status_of("a/2.yaml")["prefix"])
    assert status_of("a/4.yaml") == {"prefix": "10.1.0.0/16"}
    before = snapshot()
    assert {row["outcome"] for row in site.rows("a").values()} == {"kept"}
    site.run(".")
    assert snapshot() == before


def saved_files(site: Site) -> None:
    """Claims as editors and programs save them."""
    put("plan.yaml", site.plan())
    put("windows ü.yml", codecs.BOM_UTF8 + site.claim("a").replace("\n", "\r\n").encode())
    put('short "b".yaml', site.claim("b").rstrip()).chmod(0o640)
    items = [yaml.safe_load(site.claim(name)) for name in "cd"]
    put("list.JSON", json.dumps({"kind": "List", "items": items}, indent="\t"))
    put(".shared/target", site.claim("e"))
    Path("link.yaml").symlink_to(".shared/target")
    Path("second-link.yaml").symlink_to("link.yaml")
    put("powershell.yaml", site.claim("f").encode("utf-16"))


def test_releasing_restores_every_byte(site: Site) -> None:
    """Filling keeps encodings, permissions and links, and releasing frees the addresses."""
    saved_files(site)
    site.run("plan.yaml")
    before, state = {path: content for path, (content, _) in snapshot().items()}, site.state()

    rows = site.rows(".")

    assert len({rows[name]["prefix"] for name in "abcdef"}) == 6
    assert status_of("powershell.yaml")["prefix"] == rows["f"]["prefix"]
    assert json.loads(Path("list.JSON").read_text())["items"][1]["status"]["prefix"] == rows["d"]["prefix"]
    assert Path("windows ü.yml").read_bytes().endswith(b"\r\n  gateway: 10.0.1.1\r\n")
    assert Path('short "b".yaml').stat().st_mode & 0o777 == 0o640
    assert Path("link.yaml").is_symlink()
    for _ in range(2):
        site.run("--release", ".")
        assert {path: content for path, (content, _) in snapshot().items()} == before
        assert site.state() == state


@pytest.mark.parametrize("planned", [False, True])
def test_git_applies_the_diff_of_a_dry_run(site: Site, *, planned: bool) -> None:
    """The dry run leaves nothing, in a new instance or an old one. Filling keeps the diff's addresses."""
    saved_files(site)
    if planned:
        site.run("plan.yaml")
    before = snapshot(), site.state()

    diff = site.run("--dry-run", ".").stdout_bytes

    assert (snapshot(), site.state()) == before
    subprocess.run(["git", "apply", "--whitespace=nowarn"], input=diff, check=True)
    applied = snapshot()
    assert status_of("link.yaml")["gateway"] == "10.0.1.1"
    site.run(".")
    assert snapshot() == applied
    assert site.run("--dry-run", ".").stdout == ""


def test_a_dry_run_says_what_it_cannot_know(site: Site) -> None:
    """A dry run creates no prefix in an instance that others use, and reports what it cannot know."""
    site.run(str(put("plan.yaml", site.plan())))
    put("pool.yaml", site.claim("pool", kind="pool", createPrefix=True, prefixLength=16))
    before = site.state()

    result = site.run("--dry-run", ".")

    assert "+  prefix: not allocated yet\n" in result.stdout
    assert "pool.yaml:1: IPClaim default/pool: a dry run cannot determine" in result.stderr
    assert site.state() == before


def test_a_refusal_stops_no_other_claim(site: Site) -> None:
    """
    A rejected claim is reported by file and line, and stops no other.

    The Kptfile has a condition for each.
    """
    put("plan.yaml", site.plan())
    put("p/Kptfile", "kind: Kptfile\nstatus:\n  conditions:\n  - type: other # stays\n    status: 'True'\n")
    put(
        "p/deep/claims.yaml",
        "# two\n" + site.claim("bad", prefix="192.0.2.1/24") + "---\n" + site.claim("good"),
    )
    put("broken.yaml", site.claim("broken") + "a: b: c\n")

    result = site.run(".", status=1)

    assert re.findall(r"weaveipam: (\S+)", result.stderr) == ["p/deep/claims.yaml:2:", "broken.yaml:11:"]
    bad, good = yaml.safe_load_all(Path("p/deep/claims.yaml").read_text())
    assert ("status" in bad, "status" in good) == (False, True)
    assert [(entry["type"], entry["status"]) for entry in status_of("p/Kptfile")["conditions"]] == [
        ("other", "True"),
        ("ipam.bad.default.Injected", "False"),
        ("ipam.good.default.Injected", "True"),
    ]
    assert "# stays" in Path("p/Kptfile").read_text()
    before = snapshot()
    site.run(".", status=1)
    assert snapshot() == before


def test_other_files_do_not_stop_a_directory(site: Site) -> None:
    """Templates get a warning. Only a template that the user names is an error."""
    put("chart/a.yaml", "{{- if .Values.on }}\n" + site.claim("a") + "{{- end }}\n")
    put("chart/b.yaml", site.claim("b-{{ .Release.Name }}"))
    put("binary.yaml", b"\0\xff" + site.claim("c").encode())
    put("other.yaml", "a: b: c\n")
    put(".git/d.yaml", site.claim("d"))
    put("notes.txt", site.claim("e"))
    Path("dangling.yaml").symlink_to("nothing")
    Path("loop").symlink_to(".")
    before = snapshot()

    assert site.run(".").stderr.count("this template is skipped") == 2
    assert "chart/b.yaml:1: this template" in site.run("chart/b.yaml", status=1).stderr
    assert snapshot() == before


def test_a_misspelled_kind_is_an_error(site: Site) -> None:
    """A misspelled kind is an error, but Metal3's IPClaim is a different kind and is not."""
    put("a.yaml", site.claim("a").replace("IPClaim", "IpClaim"))
    put("b.yaml", site.claim("b").replace("resource.nephio.org", "metal3.io"))

    assert "a.yaml:1: there is no kind 'IpClaim'" in site.run("a.yaml", status=1).stderr
    assert "contain no NetworkInstance" in site.run("b.yaml").stderr


def test_packages_with_the_same_names_share_no_address(site: Site) -> None:
    """Packages with the same names share no address, in one run or two, and cannot release each other's."""
    put("plan.yaml", site.plan())
    put("one/plan.yaml", site.plan())
    put("one/c.yaml", site.claim("c"))
    put("two/c.yaml", site.claim("c"))

    assert "one/c.yaml:1: IPClaim default/c: two/c.yaml:1 has the same name" in site.run(".", status=1).stderr
    site.run("one")
    assert "--adopt" in site.run("two", status=1).stderr
    site.run("--release", "two", status=1)
    assert status_of("two/c.yaml") is None
    site.run("--namespace", "two", "two")
    assert status_of("two/c.yaml") != status_of("one/c.yaml")
    put("clone/c.yaml", site.claim("c"))
    site.run("--adopt", "clone")
    assert status_of("clone/c.yaml") == status_of("one/c.yaml")


def test_a_look_up_changes_nothing(site: Site) -> None:
    """A lookup shows another package's address, under the same or another name, and cannot release it."""
    put("core/plan.yaml", site.plan())
    put("core/n2.yaml", site.claim("n2"))
    for name, wanted in (("n2", "n2"), ("peer", "n2"), ("lost", "nobody")):
        query = yaml.safe_load(site.claim(name, selector={"matchLabels": {"nephio.org/nsn-name": wanted}}))
        query["metadata"]["annotations"] = {"nephio.org/action": "get"}
        put(f"a/{name}.yaml", yaml.safe_dump(query))

    tried, rows = site.rows("--dry-run", ".", status=1), site.rows(".", status=1)

    assert tried == rows
    assert (rows["peer"]["outcome"], rows["lost"]["outcome"]) == ("found", "failed")
    assert status_of("a/n2.yaml") == status_of("a/peer.yaml") == status_of("core/n2.yaml") is not None
    before = site.state()
    site.run("--release", "a")
    assert status_of("a/n2.yaml") is None
    site.run("--adopt", "a/n2.yaml")
    assert (site.state(), status_of("a/n2.yaml")) == (before, status_of("core/n2.yaml"))


def test_a_misspelled_key_is_an_error(site: Site) -> None:
    """A claim with a misspelled field gets no address, and the message suggests the intended field."""
    put("plan.yaml", site.plan())
    put("a.yaml", site.claim("a", selector={"net": "b"}))
    put("b.yaml", site.claim("b", Prefix="10.0.1.99/24"))
    put("c.yaml", site.claim("c").replace("apiVersion", "apiversion"))

    said = site.run(".", status=1).stderr

    assert re.findall(r"(\w).yaml:1: .*field (\S+) is unknown. (?:Did you mean|Use one of) (\w+)", said) == [
        ("a", "spec.selector.net", "matchLabels"),
        ("b", "spec.Prefix", "prefix"),
        ("c", "apiversion", "apiVersion"),
    ]
    assert [status_of(f"{name}.yaml") for name in "abc"] == [None] * 3


@pytest.mark.parametrize(
    ("table", "said"),
    [
        ("", "contain no ConfigMap ipam-INSTANCE"),
        ("nonsense: {a: ipam.resource.nephio.org}", "is not in the format that k8s-ipam writes: 'nonsense'"),
        ("10.0.0.0/8: ipam.resource.nephio.org", "is not in the format that k8s-ipam writes"),
        ("[ipam.resource.nephio.org", "is not in the format that k8s-ipam writes"),
        ("10.0.0.0/8: {a: ipam.resource.nephio.org}", "metadata.name is missing"),
    ],
)
def test_a_wrong_config_map_is_an_error(site: Site, table: str, said: str) -> None:
    """An invalid ConfigMap is an error, so a switch from k8s-ipam never succeeds without its addresses."""
    config_map = {"kind": "ConfigMap", "metadata": {"name": "ipam-vpc"}, "data": {"data": table}}
    assert said in site.run("--from-k8s-ipam", "-", typed=json.dumps(config_map).encode(), status=1).stderr


def test_imported_claims_keep_what_k8s_ipam_gave_them(site: Site) -> None:
    """An imported address stays, with a note, until the field that k8s-ipam ignored is edited."""
    network, gateway = {"net": "a"}, {"nephio.org/gateway": "true"}
    routes = {
        "10.0.0.0/8": ("all", "aggregate", "NetworkInstance", {}),
        "10.0.0.0/24": ("lan", "network", "IPClaim", network),
        "10.0.0.0/32": ("lan", "network", "IPClaim", network | gateway),
        "10.0.0.1/32": ("host", "network", "IPClaim", {}),
    }
    table = {
        cidr: {
            "nephio.org/nsn-name": name,
            "nephio.org/prefix-kind": kind,
            "nephio.org/owner-gvk": f"{owner}.v1alpha1.ipam.resource.nephio.org",
            **labels,
        }
        for cidr, (name, kind, owner, labels) in routes.items()
    }
    metadata = {"name": f"ipam-{site.instance}"}
    config_map = {"kind": "ConfigMap", "metadata": metadata, "data": {"data": yaml.safe_dump(table)}}
    site.run("--from-k8s-ipam", "-", typed=json.dumps(config_map).encode())
    put("lan.yaml", site.claim("lan", createPrefix=True, prefixLength=24, labels=network | gateway))
    put("host.yaml", site.claim("host", selector={"matchLabels": network}, index=7))

    for _ in range(2):
        assert "which ignored spec.index" in site.run("--adopt", ".").stderr
        assert status_of("host.yaml") == {"prefix": "10.0.0.1/24", "gateway": "10.0.0.0"}
    put("host.yaml", site.claim("host", selector={"matchLabels": network}, index=8))
    assert site.rows("--adopt", ".")["host"]["prefix"] == "10.0.0.8/24"


def test_a_pipe_gets_the_filled_text(site: Site) -> None:
    """The same input gives the same output. A retired IPAllocation gets its own field too."""
    old = site.claim("old").replace("IPClaim", "IPAllocation").replace(".resource.", ".")
    typed = f"{site.plan()}---\nkind: Other\n---\n{old}".encode()

    first, second = (site.run("-", typed=typed) for _ in range(2))

    added = first.stdout_bytes.removeprefix(typed).decode()
    assert re.fullmatch(r"status:\n  allocatedPrefix: (\S+)\n  prefix: \1\n  gateway: 10.0.1.1\n", added)
    assert second.stdout == first.stdout
    assert (first.stderr, "counts as the same claim" in second.stderr) == ("", True)


def test_everything_can_be_released(site: Site) -> None:
    """All addresses can be released with one command, whose dry run releases nothing."""
    empty = site.state()
    put("all.yaml", f"{site.plan()}---\n{site.claim('c')}")
    site.run(".")
    full = site.state()

    assert "\n-status:\n" in site.run("--release-all", "--dry-run", ".").stdout
    assert site.state() == full != empty
    site.run("--release-all", ".")
    assert site.state() == empty


def test_without_a_daemon_no_file_changes(tmp_path: Path) -> None:
    """Without a daemon, no file changes and the exit status is 3."""
    site = Site(tmp_path / "none.sock")
    path = put(str(tmp_path / "c.yaml"), site.claim("c"))
    site.run(str(path), status=3)
    assert path.read_text() == site.claim("c")
